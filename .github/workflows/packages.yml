# Runs the gate, builds the packages for x86-64 and ARM, and installs each in a fresh system. A tag such as v0.7.0
# then publishes the packages, the image and the chart, with checksums and provenance.
name: Packages

on:
  push:
    tags: ["v*"]
  workflow_dispatch:

permissions:
  contents: read

jobs:
  gate:
    uses: ./.github/workflows/ci.yml

  packages:
    needs: gate
    strategy:
      matrix:
        include:
          - {architecture: x86_64, runner: ubuntu-24.04}
          - {architecture: aarch64, runner: ubuntu-24.04-arm}
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 180
    container:
      # The checks install the packages of Debian 12.
      image: rust:1.100-bookworm
      # The fresh systems are containers of their own.
      options: --privileged --init
    steps:
      - uses: actions/checkout@v7
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - name: Check that the tag is the program's version
        if: github.ref_type == 'tag'
        run: grep -Fx "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
      - run: cargo xtask package --test
      - uses: actions/upload-artifact@v7
        with:
          name: packages-${{ matrix.architecture }}
          path: |
            target/package/holdfast*
            target/package/SHA256SUMS
          if-no-files-found: error

  # Tests the Compose file with Docker. The published file and chart then get the name of the published image.
  deployments:
    needs: packages
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v7
      - uses: actions/download-artifact@v8
        with:
          name: packages-x86_64
          path: packages
      - run: docker load --input packages/holdfast-*.oci.tar
      - run: packaging/tests/compose.sh
      - name: Package the Compose file and the chart
        run: |
          version=$(sed -n 's/^version: //p' packaging/helm/holdfast/Chart.yaml)
          image="ghcr.io/${GITHUB_REPOSITORY,,}:$version"
          mkdir deployments
          sed "s|image: holdfast:.*|image: $image|" packaging/compose.yaml >deployments/compose.yaml
          sed -i "s|^image: .*|image: $image|" packaging/helm/holdfast/values.yaml
          helm lint --strict packaging/helm/holdfast
          helm package packaging/helm/holdfast --destination deployments
          cd deployments
          sha256sum compose.yaml holdfast-*.tgz >SHA256SUMS
      - uses: actions/upload-artifact@v7
        with:
          name: deployments
          path: deployments/
          if-no-files-found: error

  # Only this job may write anything, and it runs no code of the project.
  publish:
    if: github.ref_type == 'tag'
    needs: [packages, deployments]
    runs-on: ubuntu-24.04
    permissions:
      contents: write
      packages: write
      id-token: write
      attestations: write
      artifact-metadata: write
    env:
      GH_TOKEN: ${{ github.token }}
      GH_REPO: ${{ github.repository }}
      # A private repository can attest only with Enterprise Cloud. It then sets the variable ATTEST to true.
      ATTESTS: ${{ !github.event.repository.private || vars.ATTEST == 'true' }}
    steps:
      - uses: actions/download-artifact@v8
        with:
          path: artifacts
          pattern: "{packages-*,deployments}"
      - name: Check and gather the files
        run: |
          mkdir release
          for directory in artifacts/*; do
            (cd "$directory" && sha256sum --check SHA256SUMS)
            cat "$directory/SHA256SUMS" >>release/SHA256SUMS
            rm "$directory/SHA256SUMS"
            mv "$directory"/* release/
          done
      - uses: actions/attest@v4
        if: env.ATTESTS == 'true'
        with:
          subject-checksums: release/SHA256SUMS

      - name: Log in to the registry
        run: |
          docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
          helm registry login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
      - name: Push the image and the chart
        id: push
        shell: bash
        run: |
          name="ghcr.io/${GITHUB_REPOSITORY,,}"
          buildah manifest create images
          for archive in release/holdfast-*.oci.tar; do
            buildah manifest add images "oci-archive:$archive"
          done
          buildah manifest push --all --digestfile image.digest images "docker://$name:${GITHUB_REF_NAME#v}"
          helm push release/holdfast-*.tgz "oci://$name/charts" 2>&1 | tee chart.log
          {
            echo "name=$name"
            echo "image=$(cat image.digest)"
            echo "chart=$(sed -n 's/^Digest: //p' chart.log)"
          } >>"$GITHUB_OUTPUT"
      - uses: actions/attest@v4
        if: env.ATTESTS == 'true'
        with:
          subject-name: ${{ steps.push.outputs.name }}
          subject-digest: ${{ steps.push.outputs.image }}
          push-to-registry: true
      - uses: actions/attest@v4
        if: env.ATTESTS == 'true'
        with:
          subject-name: ${{ steps.push.outputs.name }}/charts/holdfast
          subject-digest: ${{ steps.push.outputs.chart }}
          push-to-registry: true

      - name: Create the release
        run: |
          tree="$GITHUB_SERVER_URL/$GH_REPO/blob/$GITHUB_REF_NAME"
          [[ $GITHUB_REF_NAME == *-* ]] && is_candidate=true || is_candidate=false
          gh release create "$GITHUB_REF_NAME" release/* --verify-tag --prerelease="$is_candidate" \
            --title "Holdfast ${GITHUB_REF_NAME#v}" \
            --notes "Read the [changes]($tree/CHANGELOG.md), and [how to install]($tree/docs/guides/INSTALL.md)."

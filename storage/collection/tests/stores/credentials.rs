//! `AUTH=implicit` finds the credentials, regions and endpoints that the providers' own tools find.

use holdfast_collection::{CollectionStore, StoreOptions, StoreProvider, SystemStores};
use holdfast_env::Env;
use holdfast_store_testing::{MockCloud, Seaweed, encoded};
use holdfast_types::{ErrorCode, Fault};
use serde_json::json;
use std::sync::Arc;

const IMPLICIT: &str = "s3://bucket/x?AUTH=implicit";
/// What a child prints if it could list its collection.
const LISTED: &str = "the collection was listed";
/// A variable that makes a child refuse custom endpoints.
const NO_ENDPOINTS: &str = "HOLDFAST_TEST_NO_ENDPOINTS";
const KEYS: [(&str, &str); 2] = [
    ("AWS_ACCESS_KEY_ID", "VARIABLES"),
    ("AWS_SECRET_ACCESS_KEY", "s"),
];
const CONFIG: &str = r#"
[profile keys]
region = eu-west-3
[profile process]
credential_process = echo '{"Version":1,"AccessKeyId":"PROCESS","SecretAccessKey":"s"}'
[profile role]
role_arn = backup
source_profile = keys
[profile orphan]
role_arn = backup
source_profile = gone
[profile denied]
role_arn = denied
source_profile = keys
[profile sso]
sso_session = work
sso_account_id = 1
sso_role_name = backup
[sso-session work]
sso_start_url = https://sso.invalid/start
sso_region = eu-west-1
"#;
const CREDENTIALS: &str = "[keys]\naws_access_key_id = FILE\naws_secret_access_key = s\n";
/// The file of the SSO session `work`, which is named by the SHA-1 of that word.
const SSO_TOKEN: &str = ".aws/sso/cache/e274eeff768c6396088ec6eb091f4bf4d47ab1e0.json";

async fn list_chains(uri: &str) -> Result<(), Fault> {
    let env = Env::system();
    let options = StoreOptions {
        custom_endpoints: std::env::var_os(NO_ENDPOINTS).is_none(),
        ..StoreOptions::default()
    };
    let provider: Arc<dyn StoreProvider> = Arc::new(SystemStores::with_options(&env, options));
    let store = CollectionStore::open(&provider, &uri.parse()?, &env).await?;
    store.with_connections(&[]).list_chains().await.map(drop)
}

async fn start_cloud() -> MockCloud {
    let cloud = MockCloud::start().await;
    cloud.write_file(".aws/config", CONFIG);
    cloud.write_file(".aws/credentials", CREDENTIALS);
    cloud
}

/// Lists a collection in a child process, and returns its output.
async fn list(cloud: &MockCloud, uri: &str, variables: &[(&str, &str)]) -> String {
    let test = "aws_credentials_are_found_in_the_order_of_the_aws_cli";
    cloud.run_child(test, uri, variables).await
}

/// Lists a collection in a child process, and returns the `Authorization` that the store saw.
async fn authorize(cloud: &MockCloud, uri: &str, variables: &[(&str, &str)]) -> String {
    let output = list(cloud, uri, variables).await;
    assert!(output.contains(LISTED), "{variables:?}: {output}");
    let last = cloud.take_requests().pop().expect("a request");
    last.authorization
}

/// The children of all tests here run this one.
#[tokio::test]
async fn aws_credentials_are_found_in_the_order_of_the_aws_cli() {
    if let Some(uri) = MockCloud::find_child_uri() {
        match list_chains(&uri).await {
            Ok(()) => println!("{LISTED}"),
            Err(fault) => println!("{fault:?}"),
        }
        return;
    }
    let cloud = start_cloud().await;
    let login = r#"{"accessToken":"t","expiresAt":"2100-01-01T00:00:00Z"}"#;
    cloud.write_file(SSO_TOKEN, login);
    let token = cloud.write_file("token", "jwt");
    let token = ("AWS_WEB_IDENTITY_TOKEN_FILE", token.as_str());
    let pod = ("AWS_ROLE_ARN", "pod");
    let container = format!("{}/container", cloud.endpoint);
    let container = ("AWS_CONTAINER_CREDENTIALS_FULL_URI", container.as_str());
    let profile = |name| ("AWS_PROFILE", name);
    let cases: [(&[_], _); 11] = [
        (&[], "INSTANCE"),
        (&[profile("")], "INSTANCE"),
        (&[container], "CONTAINER"),
        (&[container, profile("keys")], "FILE"),
        (&[profile("process")], "PROCESS"),
        (&[profile("role")], "ROLE-backup"),
        (&[profile("sso")], "SSO"),
        (&[token, pod], "ROLE-pod"),
        (&[token, pod, profile("keys")], "ROLE-pod"),
        (&[token, pod, profile("role")], "ROLE-backup"),
        (&[KEYS[0], KEYS[1], token, pod], "VARIABLES"),
    ];
    for (variables, key) in cases {
        let signed = authorize(&cloud, IMPLICIT, variables).await;
        let expected = format!("Credential={key}/");
        assert!(signed.contains(&expected), "{variables:?}: {signed}");
    }
    cloud.write_file(".aws/credentials", &CREDENTIALS.replace("keys", "default"));
    let signed = authorize(&cloud, IMPLICIT, &[]).await;
    assert!(signed.contains("Credential=FILE/"), "{signed}");
}

#[tokio::test]
async fn a_profile_that_fails_is_named_and_never_replaced_by_the_instance_role() {
    let cloud = start_cloud().await;
    let login = r#"{"accessToken":"t","expiresAt":"2020-01-01T00:00:00Z"}"#;
    cloud.write_file(SSO_TOKEN, login);
    for (profile, cause) in [
        ("typo", "does not exist"),
        ("orphan", "gone"),
        ("denied", "not you"),
        ("sso", "expired"),
    ] {
        let output = list(&cloud, IMPLICIT, &[("AWS_PROFILE", profile)]).await;
        for part in ["FailedPrecondition", profile, cause] {
            assert!(output.contains(part), "{part}: {output}");
        }
        let requests = cloud.take_requests();
        let only_sts = requests.iter().all(|request| request.target == "/");
        assert!(only_sts, "{requests:?}");
    }
    let output = list(&cloud, IMPLICIT, &[("AWS_EC2_METADATA_DISABLED", "true")]).await;
    assert!(output.contains("has no AWS credentials"), "{output}");
}

#[tokio::test]
async fn the_uri_comes_before_the_variables_and_those_before_the_profile() {
    let cloud = start_cloud().await;
    let profile = ("AWS_PROFILE", "keys");
    let region = ("AWS_DEFAULT_REGION", "eu-north-1");
    let in_ohio = format!("{IMPLICIT}&AWS_REGION=us-east-2");
    let own = format!(
        "s3://bucket/x?AWS_ACCESS_KEY_ID=a&AWS_SECRET_ACCESS_KEY=b&AWS_ENDPOINT={}",
        encoded(&cloud.endpoint)
    );
    let stale = [("AWS_PROFILE", "typo"), ("AWS_CA_BUNDLE", "gone"), region];
    let cases: [(&str, &[_], _); 5] = [
        (IMPLICIT, &[], "/us-east-1/"),
        (IMPLICIT, &[profile], "/eu-west-3/"),
        (IMPLICIT, &[profile, region], "/eu-north-1/"),
        (&in_ohio, &[profile, region], "/us-east-2/"),
        (&own, &stale, "/us-east-1/"),
    ];
    for (uri, variables, expected) in cases {
        let signed = authorize(&cloud, uri, variables).await;
        assert!(signed.contains(expected), "{variables:?}: {signed}");
    }

    let other = MockCloud::start().await;
    let variables = [profile, ("AWS_ENDPOINT_URL_S3", &other.endpoint)];
    list(&cloud, IMPLICIT, &variables).await;
    assert!(cloud.take_requests().is_empty());
    assert!(other.take_requests()[0].target.starts_with("/bucket?"));
    let named = format!("{IMPLICIT}&AWS_ENDPOINT={}", encoded(&cloud.endpoint));
    authorize(&cloud, &named, &variables).await;
    assert!(other.take_requests().is_empty());

    let output = list(&cloud, IMPLICIT, &[profile, (NO_ENDPOINTS, "1")]).await;
    assert!(output.contains("endpoints are disabled"), "{output}");
    let output = list(&cloud, IMPLICIT, &[("AWS_ENDPOINT_URL_S3", "minio:9000")]).await;
    assert!(output.contains("AWS_ENDPOINT_URL_S3"), "{output}");
    assert!(cloud.take_requests().is_empty());
}

#[tokio::test]
async fn each_role_is_assumed_once_with_the_session_of_the_one_before() {
    let cloud = start_cloud().await;
    let sts = MockCloud::start().await;
    let variables = [KEYS[0], KEYS[1], ("AWS_ENDPOINT_URL_STS", &sts.endpoint)];
    let uri = |roles: &str| format!("{IMPLICIT}&ASSUME_ROLE={}", encoded(roles));
    let signed = authorize(&cloud, &uri("first;external_id=x,second"), &variables).await;
    assert!(signed.contains("=ROLE-second/"), "{signed}");
    let requests = sts.take_requests();
    let [first, second] = requests.as_slice() else {
        panic!("{requests:?}");
    };
    assert!(first.authorization.contains("=VARIABLES/"), "{first:?}");
    assert!(first.body.contains("ExternalId=x"), "{first:?}");
    assert!(second.authorization.contains("=ROLE-first/"), "{second:?}");
    assert!(!second.body.contains("ExternalId"), "{second:?}");

    let output = list(&cloud, &uri("denied"), &variables).await;
    for part in ["FailedPrecondition", "role denied", "AccessDenied"] {
        assert!(output.contains(part), "{output}");
    }
    let output = list(&cloud, &uri("garbled"), &variables).await;
    assert!(output.contains("cannot be parsed"), "{output}");
}

#[tokio::test]
async fn a_store_with_a_private_authority_is_trusted_through_aws_ca_bundle() {
    let weed = Seaweed::shared();
    let cloud = start_cloud().await;
    let bucket = weed.bucket();
    let endpoint = weed.secure_endpoint();
    let bundle = cloud.write_file("ca.pem", weed.certificate());
    let mut variables = [
        ("AWS_CA_BUNDLE", bundle.as_str()),
        ("AWS_ENDPOINT_URL", &endpoint),
        ("AWS_ACCESS_KEY_ID", weed.access_keys()[0]),
        ("AWS_SECRET_ACCESS_KEY", weed.secret()),
    ];
    let implicit = format!("s3://{bucket}/x?AUTH=implicit");
    for uri in [&implicit, &weed.uri_at(&endpoint, &bucket, "")] {
        let output = list(&cloud, uri, &variables).await;
        assert!(output.contains(LISTED), "{output}");
    }
    variables[0].1 = "gone.pem";
    let output = list(&cloud, &implicit, &variables).await;
    assert!(output.contains("gone.pem cannot be read"), "{output}");
}

#[tokio::test]
async fn google_exchanges_federated_and_impersonated_credentials() {
    let cloud = MockCloud::start().await;
    let endpoint = &cloud.endpoint;
    let uri = format!(
        "gs://b/x?AUTH=implicit&HOLDFAST_ENDPOINT={}",
        encoded(endpoint)
    );
    let federated = json!({
        "type": "external_account",
        "audience": "//iam.invalid/pool",
        "subject_token_type": "urn:ietf:params:oauth:token-type:jwt",
        "token_url": format!("{endpoint}/google/token"),
        "credential_source": { "file": cloud.write_file("token", "jwt") },
    });
    let impersonated = json!({
        "type": "impersonated_service_account",
        "service_account_impersonation_url": format!("{endpoint}/v1/projects/-/serviceAccounts/a:generateAccessToken"),
        "source_credentials": {
            "type": "authorized_user",
            "client_id": "c",
            "client_secret": "s",
            "refresh_token": "r",
            "token_uri": format!("{endpoint}/google/token"),
        },
    });
    let gcloud_file = ".config/gcloud/application_default_credentials.json";
    cloud.write_file(gcloud_file, &impersonated.to_string());
    assert_eq!(authorize(&cloud, &uri, &[]).await, "Bearer IMPERSONATED");
    let file = cloud.write_file("federated.json", &federated.to_string());
    let named = [("GOOGLE_APPLICATION_CREDENTIALS", file.as_str())];
    assert_eq!(authorize(&cloud, &uri, &named).await, "Bearer EXCHANGED");
    cloud.write_file("federated.json", r#"{"type":"external_account"}"#);
    let output = list(&cloud, &uri, &named).await;
    assert!(output.contains("FailedPrecondition"), "{output}");
    assert!(output.contains(&file), "{output}");
}

#[tokio::test]
async fn an_expired_token_fails_at_once_unless_something_can_renew_it() {
    let cloud = start_cloud().await;
    let uri = format!(
        "s3://bucket/x?AWS_ACCESS_KEY_ID=EXPIRED&AWS_SECRET_ACCESS_KEY=s&AWS_SESSION_TOKEN=t&AWS_ENDPOINT={}",
        encoded(&cloud.endpoint)
    );
    for uri in [uri.clone(), format!("{uri}&ASSUME_ROLE=backup")] {
        let fault = list_chains(&uri).await.expect_err("expired");
        assert_eq!(fault.code, ErrorCode::FailedPrecondition, "{fault}");
        assert!(fault.message.contains("token has expired"), "{fault}");
    }
    let connection = "vault".parse().expect("a name");
    let store = crate::answers::open(&uri).await;
    let store = store.with_connections(&[connection]);
    let fault = store.list_chains().await.expect_err("expired");
    assert_eq!(fault.code, ErrorCode::Unavailable, "{fault}");

    let variables = [
        ("AWS_ACCESS_KEY_ID", "EXPIRED"),
        ("AWS_SECRET_ACCESS_KEY", "s"),
        ("AWS_SESSION_TOKEN", "t"),
    ];
    let output = list(&cloud, IMPLICIT, &variables).await;
    assert!(output.contains("FailedPrecondition"), "{output}");
    assert!(output.contains("TOKEN of a process"), "{output}");
}

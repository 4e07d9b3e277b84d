//! `AUTH=implicit` finds the credentials, regions and endpoints that the providers' own tools find.

use holdfast_env::Env;
use holdfast_keys::{KeyRing, KeyService};
use holdfast_store_testing::MockCloud;
use holdfast_types::Secret;

#[tokio::test]
async fn aws_kms_takes_credentials_region_and_endpoints_from_the_profile() {
    if let Some(uri) = MockCloud::find_child_uri() {
        let ring = KeyRing::read(None, &[Secret::new(uri)], "").expect("legal");
        let service = KeyService::new(Env::system());
        match service.create("2026/11/23-190800.50", &ring).await {
            Ok((_, info)) => println!("wrapped by {}.", info.wraps[0].label),
            Err(fault) => println!("{fault:?}"),
        }
        return;
    }
    let cloud = MockCloud::start().await;
    let kms = MockCloud::start().await;
    let config =
        "[profile work]\nregion = eu-west-3\naws_access_key_id = FILE\naws_secret_access_key = s\n";
    cloud.write_file(".aws/config", config);
    let wrap = async |more: &str, profile: &str| {
        let test = "aws_kms_takes_credentials_region_and_endpoints_from_the_profile";
        let uri = format!("aws:///key?AUTH=implicit{more}");
        let variables = [
            ("AWS_PROFILE", profile),
            ("AWS_ENDPOINT_URL_KMS", &kms.endpoint),
        ];
        cloud.run_child(test, &uri, &variables).await
    };
    for (more, profile, key, region) in [
        ("", "work", "=FILE/", "/eu-west-3/kms/"),
        ("&ASSUME_ROLE=a", "work", "=ROLE-a/", "/eu-west-3/kms/"),
        ("&REGION=us-east-2", "work", "=FILE/", "/us-east-2/kms/"),
        ("&REGION=us-east-2", "", "=INSTANCE/", "/us-east-2/kms/"),
    ] {
        let output = wrap(more, profile).await;
        assert!(output.contains("wrapped by aws:///key"), "{output}");
        let signed = kms.take_requests().remove(0).authorization;
        assert!(signed.contains(key) && signed.contains(region), "{signed}");
    }
    for (more, profile, cause) in [
        ("", "", "add REGION"),
        ("&REGION=us-east-2", "typo", "does not exist"),
        ("&ASSUME_ROLE=denied", "work", "AccessDenied"),
    ] {
        let output = wrap(more, profile).await;
        assert!(output.contains("FailedPrecondition"), "{output}");
        assert!(output.contains(cause), "{output}");
    }
    assert!(kms.take_requests().is_empty());
}

//! The ways to get a token for Azure Key Vault. `object_store`'s providers only ask for tokens of
//! Blob Storage, so these read the same variables.

use holdfast_env::Env;
use holdfast_types::{Fault, Secret};
use http::Method;
use object_store::client::HttpRequest;
use std::sync::Arc;
use zeroize::Zeroizing;

use super::error_tables::{AZURE_LOGIN, AZURE_MACHINE, ErrorTable};
use super::exchange::{encode_form, request};

/// The URL from which an Azure machine gets its token.
const MACHINE: &str = "http://169.254.169.254/metadata/identity/oauth2/token";
const ASSERTION_TYPE: &str = "urn:ietf:params:oauth:client-assertion-type:jwt-bearer";

/// An application in a tenant.
#[derive(Clone)]
pub(super) struct AzureApplication {
    /// The address of the login service.
    pub(super) authority: String,
    pub(super) tenant: String,
    pub(super) client: String,
}

/// How to authenticate to Azure.
#[derive(Clone)]
pub(super) enum AzureLogin {
    /// An application with its secret.
    ClientSecret(AzureApplication, Secret),
    /// A workload identity, with the path of the token that Kubernetes keeps fresh.
    Workload(AzureApplication, String),
    /// A managed identity of the machine: the one with this client ID, or else its only one.
    Machine(Option<String>),
}

impl AzureLogin {
    /// Chooses the process's own identity. `authority` is the login service of the key's cloud.
    pub(super) fn choose_own(
        authority: &str,
        read_variable: impl Fn(&str) -> Option<String>,
    ) -> Self {
        let read = |name| read_variable(name).filter(|value| !value.is_empty());
        match (
            read("AZURE_CLIENT_ID"),
            read("AZURE_TENANT_ID"),
            read("AZURE_FEDERATED_TOKEN_FILE"),
        ) {
            (Some(client), Some(tenant), Some(token_file)) => {
                let own_authority = read("AZURE_AUTHORITY_HOST");
                let authority = own_authority.as_deref().unwrap_or(authority);
                let application = AzureApplication {
                    authority: authority.trim_end_matches('/').to_owned(),
                    tenant,
                    client,
                };
                Self::Workload(application, token_file)
            }
            // With a secret, the ID belongs to an application that a store uses.
            _ if read("AZURE_CLIENT_SECRET").is_some() => Self::Machine(None),
            (client, ..) => Self::Machine(client),
        }
    }

    /// Prepares the request for a token of `resource`.
    pub(super) async fn prepare_request(
        &self,
        env: &Env,
        resource: &str,
    ) -> Result<TokenRequest, Fault> {
        match self {
            Self::ClientSecret(application, secret) => {
                let proof = [("client_secret", secret.expose())];
                Ok(application.prepare_request(resource, &proof))
            }
            Self::Workload(application, path) => {
                let token = read_token(env, path).await?;
                let proof = [
                    ("client_assertion_type", ASSERTION_TYPE),
                    ("client_assertion", token.expose()),
                ];
                Ok(application.prepare_request(resource, &proof))
            }
            Self::Machine(client) => {
                let mut fields = vec![("api-version", "2018-02-01"), ("resource", resource)];
                fields.extend(client.as_deref().map(|client| ("client_id", client)));
                Ok(TokenRequest {
                    service: "the identity of the coordinator's machine",
                    errors: &AZURE_MACHINE,
                    method: Method::GET,
                    uri: format!("{MACHINE}?{}", encode_form(&fields).as_str()),
                    header: ("metadata", "true"),
                    body: Zeroizing::default(),
                })
            }
        }
    }
}

impl AzureApplication {
    fn prepare_request(&self, resource: &str, proof: &[(&str, &str)]) -> TokenRequest {
        let scope = format!("{resource}/.default");
        let mut fields = vec![
            ("grant_type", "client_credentials"),
            ("client_id", self.client.as_str()),
            ("scope", &scope),
        ];
        fields.extend(proof);
        TokenRequest {
            service: "Microsoft's login service",
            errors: &AZURE_LOGIN,
            method: Method::POST,
            uri: format!("{}/{}/oauth2/v2.0/token", self.authority, self.tenant),
            header: ("content-type", "application/x-www-form-urlencoded"),
            body: encode_form(&fields),
        }
    }
}

async fn read_token(env: &Env, path: &str) -> Result<Secret, Fault> {
    let disk = Arc::clone(&env.disk);
    let file = path.to_owned();
    let read = env.blocking(move || disk.read(&file)).await;
    let bytes = read.map(Zeroizing::new).map_err(|error| {
        Fault::precondition(format!(
            "the workload's token {path} cannot be read: {error}"
        ))
        .hint("check AZURE_FEDERATED_TOKEN_FILE in the coordinators' environment")
    })?;
    Ok(Secret::new(String::from_utf8_lossy(&bytes).trim()))
}

/// A request for a token, which can be sent several times.
pub(super) struct TokenRequest {
    /// The name of its receiver, for errors.
    pub(super) service: &'static str,
    pub(super) errors: &'static ErrorTable,
    method: Method,
    uri: String,
    header: (&'static str, &'static str),
    body: Zeroizing<String>,
}

impl TokenRequest {
    pub(super) fn build(&self) -> Result<HttpRequest, Fault> {
        let body = self.body.as_str().to_owned();
        request(self.method.clone(), &self.uri, &[self.header], body)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CLIENT: (&str, &str) = ("AZURE_CLIENT_ID", "chosen");

    /// Prepares the request that a process with these variables would send.
    async fn prepare(variables: &[(&str, &str)]) -> Result<TokenRequest, Fault> {
        let login = AzureLogin::choose_own("https://login.invalid", |wanted| {
            let found = variables.iter().find(|(name, _)| *name == wanted);
            found.map(|(_, value)| (*value).to_owned())
        });
        login
            .prepare_request(&Env::system(), "https://vault.invalid")
            .await
    }

    #[tokio::test]
    async fn a_workload_proves_its_identity_with_the_current_token_of_its_file() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = format!("{}/token", directory.path().display());
        let variables = [
            CLIENT,
            ("AZURE_TENANT_ID", "tenant"),
            ("AZURE_FEDERATED_TOKEN_FILE", &path),
            ("AZURE_AUTHORITY_HOST", "https://own.invalid/"),
        ];
        let fault = prepare(&variables).await.map(drop).expect_err("no file");
        assert!(fault.message.contains(&path), "{fault}");
        let written = Env::system().disk.write_atomically(&path, b"jwt\n");
        written.expect("a file");
        let request = prepare(&variables).await.expect("a request");
        assert_eq!(request.uri, "https://own.invalid/tenant/oauth2/v2.0/token");
        assert!(request.body.contains("client_id=chosen&"));
        assert!(request.body.ends_with("jwt-bearer&client_assertion=jwt"));
        let request = prepare(&variables[..3]).await.expect("a request");
        assert!(request.uri.starts_with("https://login.invalid/tenant/"));
    }

    #[tokio::test]
    async fn a_client_id_without_a_secret_chooses_among_the_machines_identities() {
        let is_chosen = async |variables: &[(&str, &str)]| {
            let request = prepare(variables).await.expect("a request");
            request.uri.ends_with("&client_id=chosen")
        };
        assert!(is_chosen(&[CLIENT]).await);
        assert!(!is_chosen(&[]).await);
        assert!(!is_chosen(&[CLIENT, ("AZURE_CLIENT_SECRET", "s")]).await);
    }
}

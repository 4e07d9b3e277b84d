//! Turns the options that name a customer into a request, and reads their files of links.

use holdfast_client::v1;
use holdfast_env::Env;
use holdfast_types::Fault;
use holdfast_types::customer::read_link_file;

use crate::args::{CustomerArgs, LinkFileArgs};
use crate::text_file::read_text;

impl CustomerArgs {
    /// Returns `None` if no customer is named.
    pub(crate) async fn wire(&self, env: &Env) -> Result<Option<v1::Customer>, Fault> {
        let links = self.link_files.read_before(env, &self.links).await?;
        let customer = v1::Customer::of(self.rows.clone(), links);
        v1::Customer::read(customer.as_ref())?;
        Ok(customer)
    }
}

impl LinkFileArgs {
    /// Returns the links of the files, and then the `typed` ones, which can so override those.
    pub(crate) async fn read_before(
        &self,
        env: &Env,
        typed: &[String],
    ) -> Result<Vec<String>, Fault> {
        let mut links = Vec::new();
        for file in &self.link_file {
            let read = read_link_file(&read_text(env, file).await?);
            links.extend(read.map_err(|fault| fault.context(file))?);
        }
        links.extend_from_slice(typed);
        Ok(links)
    }
}

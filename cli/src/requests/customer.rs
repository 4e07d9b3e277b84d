//! Turns the options that name a customer into a request, and reads their files of links.

use holdfast_client::v1;
use holdfast_env::Env;
use holdfast_types::Fault;
use holdfast_types::customer::TypedLink;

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
            links.extend(read_links(file, &read_text(env, file).await?)?);
        }
        links.extend_from_slice(typed);
        Ok(links)
    }
}

/// Reads a link from each line. A line may also be pasted from a message, as in `--link 'jobs='`.
fn read_links(file: &str, text: &str) -> Result<Vec<String>, Fault> {
    let mut links = Vec::new();
    for (line, number) in text.lines().zip(1..) {
        let is_comment = |(place, _): &(usize, &str)| {
            let before = &line[..*place];
            before.matches('"').count() % 2 == 0
                && before.chars().next_back().is_none_or(char::is_whitespace)
        };
        let end = line
            .match_indices('#')
            .find(is_comment)
            .map_or(line.len(), |(place, _)| place);
        let link = line[..end].trim().trim_matches('`');
        let link = link
            .strip_prefix("--link ")
            .unwrap_or(link)
            .trim()
            .trim_matches(['\'', '‘', '’']);
        if !link.is_empty() {
            TypedLink::read(link)
                .map_err(|fault| fault.context(format!("line {number} of {file}")))?;
            links.push(link.to_owned());
        }
    }
    Ok(links)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_may_have_comments_and_pasted_options() {
        let text = "# shared\r\n\r\n\tjobs= # a queue\r\n`--link 'a(b,c)=d'`\n\"x #\".y=z";
        assert_eq!(
            read_links("f", text).expect("links"),
            ["jobs=", "a(b,c)=d", "\"x #\".y=z"]
        );
        let fault = read_links("f", "jobs=\nnotes.org -> orgs").expect_err("an arrow");
        assert!(fault.message.contains("line 2 of f"), "{fault}");
    }
}

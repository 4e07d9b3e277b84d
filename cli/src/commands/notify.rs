//! `holdfast notify`.

use holdfast_client::{ControlApi, v1};
use holdfast_types::Fault;
use serde_json::json;

use crate::args::{ChannelArgs, NotifyCommand};
use crate::context::Context;
use crate::exit::Exit;
use crate::requests::repeated_add::accept_if_same;
use crate::text_file::{read_file, read_line};
use crate::views::channels_text;

pub(super) async fn run(context: &Context, command: NotifyCommand) -> Result<Exit, Fault> {
    let api = context.client()?;
    let output = &context.output;
    match command {
        NotifyCommand::Add(arguments) => {
            let request = request(context, *arguments).await?;
            let channel = match api.put_channel(request.clone()).await {
                Ok(channel) => channel,
                Err(refusal) => {
                    let compared = v1::CompareRequest {
                        channel: Some(request.clone()),
                        ..v1::CompareRequest::default()
                    };
                    accept_if_same(context, &api, refusal, compared).await?;
                    let mut channels = api.list_channels().await?.channels.into_iter();
                    channels
                        .find(|channel| channel.name == request.name)
                        .unwrap_or_default()
                }
            };
            let name = &channel.name;
            let destination = &channel.destination;
            output.result(&channel, || {
                format!(
                    "channel {name} sends to {destination}\ntry it: holdfast notify test {name}"
                )
            });
        }
        NotifyCommand::List => {
            let list = api.list_channels().await?;
            output.result(&list, || channels_text(&list));
        }
        NotifyCommand::Test { name } => {
            let error = api.test_channel(&name).await?.error;
            let error = Some(error).filter(|error| !error.is_empty());
            output.result(
                &json!({ "channel": name, "error": error }),
                || match &error {
                    None => format!("channel {name} accepted the test message"),
                    Some(error) => format!("channel {name} failed: {error}"),
                },
            );
            return Ok(error.map_or(Exit::Ok, |_| Exit::Failed));
        }
        NotifyCommand::Remove { name } => {
            api.drop_channel(&name).await?;
            output.result(&json!({ "dropped": name }), || {
                format!("channel {name} dropped")
            });
        }
    }
    Ok(Exit::Ok)
}

async fn request(context: &Context, channel: ChannelArgs) -> Result<v1::PutChannelRequest, Fault> {
    let env = &context.env;
    let url = match channel.url_file {
        Some(file) => read_line(env, &file, "URL").await?,
        None => channel.url.unwrap_or_default(),
    };
    let secret = match channel.secret_file {
        Some(file) => read_line(env, &file, "secret").await?,
        None => String::new(),
    };
    let certificates = match channel.receiver_ca {
        Some(file) => read_file(env, file).await?,
        None => Vec::new(),
    };
    Ok(v1::PutChannelRequest {
        name: channel.name,
        kind: channel.kind,
        url,
        secret,
        mail_from: channel.from.unwrap_or_default(),
        mail_to: channel.to,
        ca_certificates: String::from_utf8_lossy(&certificates).into_owned(),
        source: channel.source.unwrap_or_default(),
        replace: channel.replace,
    })
}

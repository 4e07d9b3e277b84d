//! `holdfast user`.

use holdfast_client::{ControlApi, v1};
use holdfast_node::verifier_of;
use holdfast_types::{Fault, UserName};
use serde::Serialize;

use crate::args::{UserArgs, UserCommand};
use crate::context::Context;
use crate::exit::Exit;
use crate::name_filter::only;
use crate::password;
use crate::requests::repeated_add::accept_if_same;
use crate::views::UsersView;

#[derive(Serialize)]
struct DroppedView {
    dropped: String,
}

pub(super) async fn run(context: &Context, command: UserCommand) -> Result<Exit, Fault> {
    let api = context.client()?;
    match command {
        UserCommand::Add(arguments) => put(context, &api, arguments, false).await?,
        UserCommand::Password(arguments) => put(context, &api, arguments, true).await?,
        UserCommand::Remove { name } => {
            api.drop_user(&name).await?;
            let view = DroppedView { dropped: name };
            context
                .output
                .result(&view, || format!("user {} is dropped", view.dropped));
        }
        UserCommand::List => show(context, &api, None).await?,
        UserCommand::Show { name } => show(context, &api, name).await?,
    }
    Ok(Exit::Ok)
}

async fn show(context: &Context, api: &dyn ControlApi, name: Option<String>) -> Result<(), Fault> {
    let all = api.list_users().await?.users;
    let view = UsersView::from(only(all, "user", name, |user| user.name.clone())?);
    context.output.result(&view, || view.text());
    Ok(())
}

async fn put(
    context: &Context,
    api: &dyn ControlApi,
    arguments: UserArgs,
    alter: bool,
) -> Result<(), Fault> {
    // Validate the name before prompting.
    let name: UserName = arguments.name.parse()?;
    let mut request = v1::PutUserRequest {
        name: name.to_string(),
        password: String::new(),
        alter,
        no_password: arguments.no_password,
    };
    let mut plain = request.clone();
    if !arguments.no_password {
        let password = password::read(context, arguments.password_file.as_deref()).await?;
        plain.password = String::from(&*password);
        // The coordinators receive only the verifier, unless they must compare an existing user's password.
        request.password = verifier_of(&password, context.env.entropy.as_ref())?.to_string();
    }
    let users = match api.put_user(request.clone()).await {
        Ok(user) => vec![user],
        Err(refusal) => {
            let compared = v1::CompareRequest {
                user: Some(plain),
                ..v1::CompareRequest::default()
            };
            accept_if_same(context, api, refusal, compared).await?;
            let users = api.list_users().await?.users.into_iter();
            users.filter(|user| user.name == request.name).collect()
        }
    };
    let view = UsersView::from(users);
    context.output.result(&view, || view.text());
    Ok(())
}

//! What the name of a column, a key of JSON or a table suggests. No name keeps a column whose values disagree.

use crate::words::{
    contains, ends_with, has, is_people_table, is_personal_column, is_secret_column, split_words,
};

/// These are private even as a flag or a repeated code.
const SENSITIVE: &str = "age allergy backgroundcheck birth birthdate birthday blood bmi bonus born caste citizenship \
    compensation creditscore criminal diagnosis disability disease dob ethnicity gender hiv hourlyrate illness \
    immigration income insurance kyc leavetype marital medical medication nationality payrate performancerating \
    political pregnancy pregnant pronoun race religion salary sex sexual sick smoker symptom therapy unionmember \
    veteran visa wage";
/// These identify somebody, if they end a name.
const IDENTIFYING: &str = "address alias avatar bic card city company cvc cvv domain email employer fax handle host hostname \
    iban ip licence license location login mail mobile nick passport phone pin postal postcode ssn street surname \
    username vat zip";
/// These do so before a word such as `number`.
const NUMBERED: &str = "account bank billing contact customer employee member national patient routing security serial \
    social tax";
/// The services whose ids lead to a person.
const PROVIDERS: &str = "apple auth0 clerk cognito discord external facebook firebase github gitlab google microsoft \
    national oauth okta paypal provider remote slack sso stripe tax telegram twitter";
/// What people type.
const TYPED: &str = "answer bio body comment content description file filename message note path query reason remark \
    room search slug subject summary tag term text title topic uri url";
/// Those who acted, and those whose a row is.
const PARTIES: &str = "account actor agent approver assignee author by client creator customer editor manager member org \
    organisation organization owner recipient reporter requester reviewer sender subdomain team tenant to user workspace";
/// What an application compares with constants.
const CODES: &str = "action algo algorithm backend class codename cycle driver event format frequency handler interval \
    kind level method mode model notification permission plan policy priority provider queue region role rule scheme \
    scope service severity stage state status strategy style theme tier type unit version visibility";
/// The columns by which frameworks find their rows, although they are named like what people type.
const LOOKUPS: [(&str, &str); 8] = [
    ("action_text_rich_texts", "name"),
    ("active_storage_attachments", "name"),
    ("auth_group", "name"),
    ("django_celery_beat_periodictask", "task"),
    ("flipper_gates", "feature_key"),
    ("flipper_gates", "key"),
    ("media", "collection_name"),
    ("personal_access_tokens", "abilities"),
];
/// Numbers that order, count or limit rows.
const MEASURES: &str = "attempt code count day depth duration flag hour idx index interval left length lft limit \
    minute month ms offset order page percent port pos position rank ratio retry revision rgt right second seq sequence \
    size sort step timeout ttl version";
/// What happens to a row.
const EVENTS: &str = "at begin close closed created deadline deleted due effective end expire expiry from inserted \
    last modified next on since stamp start time timestamp to unix until updated valid";
const SETTINGS: &str = "config configuration flag module option preference property setting";
const CATALOGS: &str = "country currency feature kind language locale permission plan priority role scope state status \
    type";
const OWNERS: &str = "account company customer org organisation organization owner project team tenant user workspace";

pub(super) fn is_sensitive(name: &str) -> bool {
    contains(name, SENSITIVE) && !contains(name, "max min")
        || ends_with(name, "condition height weight")
        || contains(name, "height weight") && ends_with(name, "cm in kg lb")
}

pub(super) fn is_identifying(name: &str) -> bool {
    let words = split_words(name);
    let is_numbered = matches!(&words[..], [.., noun, number] if has("code no num number", number)
        && (has(NUMBERED, noun) || has(IDENTIFYING, noun)));
    is_personal_column(name)
        || ends_with(name, IDENTIFYING)
        || is_numbered
        || is_coordinate(name)
        || contains(name, "last4 lastfour")
        || contains(name, PROVIDERS) && ends_with(name, "id ref uid")
}

pub(super) fn is_private(name: &str) -> bool {
    is_sensitive(name) || is_identifying(name) || is_secret_column(name)
}

pub(super) fn is_address(name: &str) -> bool {
    ends_with(name, "email mail") || contains(name, "emailaddress")
}

pub(super) fn is_coordinate(name: &str) -> bool {
    ends_with(name, "lat latitude lng lon longitude")
}

pub(super) fn is_typed(name: &str) -> bool {
    ends_with(name, TYPED) || ends_with(name, PARTIES)
}

pub(super) fn is_looked_up(table: &str, column: &str) -> bool {
    LOOKUPS.contains(&(table, column))
}

pub(super) fn is_title(name: &str) -> bool {
    ends_with(name, "identifier name slug")
}

pub(super) fn is_label(name: &str) -> bool {
    ends_with(name, "code group id identifier key name slug var")
}

pub(super) fn is_value(name: &str) -> bool {
    ends_with(name, "answer value")
}

/// Whether each row of a table describes a person.
pub(super) fn is_of_person(table: &str) -> bool {
    is_people_table(table) || ends_with(table, "applicant candidate employee patient student")
}

pub(super) fn is_code(name: &str) -> bool {
    contains(name, CODES) || name.ends_with("type")
}

pub(super) fn is_reference(name: &str) -> bool {
    ends_with(name, "by fk id pk ref uid") && !is_identifying(name)
}

pub(super) fn is_measure(name: &str) -> bool {
    ends_with(name, MEASURES) && !ends_with(name, "code")
        || contains(name, "exit http status") && ends_with(name, "code")
        || ends_with(name, CODES)
        || split_words(name)
            .first()
            .is_some_and(|word| has("max min n num", word))
}

pub(super) fn is_event(name: &str) -> bool {
    contains(name, EVENTS)
}

pub(super) fn is_of_settings(table: &str) -> bool {
    ends_with(table, SETTINGS)
}

pub(super) fn is_catalog(table: &str) -> bool {
    ends_with(table, CATALOGS)
}

pub(super) fn is_owner(column: &str) -> bool {
    contains(column, OWNERS) && is_reference(column)
}

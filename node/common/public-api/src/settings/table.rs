//! Declares each setting. The names that the stored entities of `protocol` interpret themselves come from that crate.

use protocol::{
    EntityName, RawJson, annotations as names, entity::Parameters, incident::threshold::FailureThreshold,
    ordering::rule::RuleOrdering, retry::RetryPolicy,
};

use super::{
    Annotated::{self, App, Binding, Function, Rule, Sequence, Trigger},
    Flaw, NOT_A_BOOLEAN, Setting, Subject,
    ValueType::{self, Count, Custom, Flag, Truthy},
    conductor, key_rate, min_warm, retry, secrets, tags,
};

/// The largest value of [`KEEP_VERSIONS`].
pub const MAX_KEPT_VERSIONS: u8 = 50;

macro_rules! settings {
    ($($constant:ident = $setting:expr;)*) => {
        $(pub const $constant: Setting = $setting;)*
        /// In the order of the manual.
        pub static ALL: &[Setting] = &[$($constant),*];
    };
}

settings! {
    WEB_EXPORT = Setting::new(names::WEB_EXPORT, &[Function, Sequence], Flag)
        .also_called(&["web"])
        .described("Makes the action a public [web action](../functions/web-actions.md). `--web true` sets it and `final`.");
    RAW_HTTP = Setting::new(names::RAW_HTTP, &[Function, Sequence], Flag)
        .requiring(names::WEB_EXPORT)
        .also_called(&["raw", "webraw"])
        .described("Passes the query and the body of a [web request](functions.md#web-requests) unparsed. `--web raw` sets it.");
    REQUIRE_WHISK_AUTH = Setting::new(names::REQUIRE_WHISK_AUTH, &[Function, Sequence], Custom {
            summary: || "`true`, `false`, a string or a number".to_owned(),
            json_types: &["boolean", "string", "number"],
            check: check_web_auth,
        })
        .requiring(names::WEB_EXPORT)
        .described(
            "With `true`, a caller of the web action needs a key of any namespace. With a string or a number, it needs \
             that [token](../functions/web-actions.md#requiring-a-token). Other values admit nobody.",
        );
    WEB_CUSTOM_OPTIONS = Setting::new(names::WEB_CUSTOM_OPTIONS, &[Function, Sequence], Flag)
        .requiring(names::WEB_EXPORT)
        .also_called(&["customoptions"])
        .described("Lets the code answer `OPTIONS`, and set the headers of [CORS](functions.md#cors).");
    WEB_STRICT = Setting::new(names::WEB_STRICT, &[Function, Sequence], Flag)
        .also_called(&["strict"])
        .described("Applies the [strict rules](functions.md#strict-rules) to the responses of a web action.");
    FINAL = Setting::new(names::FINAL, &[Function, Sequence], Flag)
        .described("Keeps callers from overriding stored or inherited parameters, except `null` ones.");
    PROTECT_PARAMETERS = Setting::new("protect-parameters", &[Function, Sequence, Trigger], Flag)
        .also_called(&["protect", "protectparams", "protectinputs"])
        .described(
            "Refuses a web request to the action, or an event of the trigger's feed, that \
             [names a parameter](../functions/sequences.md#input-from-outside) of any step.",
        );
    PROVIDE_API_KEY = Setting::new(names::PROVIDE_API_KEY, &[Function, App, Binding], Truthy)
        .also_called(&["providekey"])
        .described("Gives the code a key for the API. A new action gets `false`. Another namespace's action also needs it on \
             your binding.");
    PROVIDE_STATE = Setting::new(names::PROVIDE_STATE, &[Function, App, Binding], Flag)
        .described(
            "Decides whether the code reaches the caller's [state](../functions/state.md). The default is `true`, \
             except for another namespace's package.",
        );
    SECRETS = Setting::new(names::SECRETS, &[Function, App], Custom {
            summary: || format!("A list of at most {} names", secrets::MAX_PER_ACTION),
            json_types: &["array"],
            check: secrets::check,
        })
        .also_called(&["secrets"])
        .described("Names the [secrets](../functions/secrets.md) that become environment variables. `--secret` sets it.");
    CONDUCTOR = Setting::new(names::CONDUCTOR, &[Function], Truthy)
        .described("Makes the function the conductor of a [composition](../functions/sequences.md).");
    CONDUCTOR_INPUTS = Setting::new("conductor-inputs", &[Function], Custom {
            summary: || format!("A list of at most {} names", conductor::MAX_INPUTS),
            json_types: &["array"],
            check: conductor::check,
        })
        .described(
            "Lists the names that a conductor [accepts](../functions/sequences.md#input-from-outside) from a web request \
             or an event. `*` stands for all that do not begin with `$`.",
        );
    FEED = Setting::new(names::FEED, &[Function, Sequence, Trigger], Custom {
            summary: || "`true` on an action, and its name on a trigger".to_owned(),
            json_types: &["boolean", "string"],
            check: check_feed,
        })
        .described("Marks the action that manages a [feed](../events/feeds.md). `--feed` sets it on a trigger.");
    RETRY = Setting::new(names::RETRY, &[Function, Sequence], Custom {
            summary: || format!("`max` from 0 to {}, and a `backoff` of at most `1h`", RetryPolicy::MAX_RETRIES),
            json_types: &["object"],
            check: |value, _| retry::parse(value).map(drop).map_err(|error| Flaw::Refused(error.to_string())),
        })
        .also_called(&["maxretry", "retrypolicy", "retrycount", "maxattempts"])
        .described(r#"[Repeats](../functions/reliable-calls.md) a non-blocking call that fails, as in `{"max": 2, "backoff": "100ms"}`."#);
    KEY_RATE = Setting::new(key_rate::ANNOTATION, &[Function, Sequence], Custom {
            summary: || "A rate from `1/d` to `1000/s`, such as `100/15m`, or `false`".to_owned(),
            json_types: &["boolean", "string"],
            check: key_rate::check,
        })
        .described("Limits the [starts per ordering key](../functions/ordering.md#limit-the-rate). `--key-rate` sets it.");
    FAILURE_ALERT = Setting::new(names::FAILURE_ALERT, &[Function, Sequence, App], Custom {
            summary: || "`true`, `false`, or an object with `failures` and `percent`".to_owned(),
            json_types: &["boolean", "object"],
            check: check_failure_alert,
        })
        .also_called(&["alert", "alerts", "erroralert", "errorrate", "failurerate"])
        .described("Sets how many [failing calls](notifications.md#failing-calls) open an incident.");
    KEEP_VERSIONS = Setting::new(names::KEEP_VERSIONS, &[Function, Sequence, App], Count { max: MAX_KEPT_VERSIONS as u64 })
        .also_called(&["maxversions"])
        .described("Sets how many earlier [versions](../functions/versions.md) are kept.");
    MIN_WARM = Setting::new(names::MIN_WARM, &[Function, App], Custom {
            summary: || format!("A whole number from 0 to {}, and at most the limit `instances`", min_warm::MAX),
            json_types: &["integer"],
            check: min_warm::check,
        })
        .also_called(&["warm", "keepwarm", "prewarm", "mininstances"])
        .described("Sets how many [initialized containers](../functions/scaling.md) the cluster keeps.");
    FORK = Setting::new(names::FORK, &[Function], Custom {
            summary: || "`true` or `false`".to_owned(),
            json_types: &["boolean"],
            check: check_fork,
        })
        .also_called(&["preload", "snapstart"])
        .described("Starts the containers of a Python function as [forks](../functions/forks.md). `--fork` sets it.");
    TAGS = Setting::new("invoker-resources", &[Function, App], Custom {
            summary: || format!("A list of at most {} tags, each of {}", tags::MAX_TAGS, tags::LABEL_RULE),
            json_types: &["array"],
            check: tags::check,
        })
        .also_called(&["nodetags", "invokertags"])
        .described("Runs the code only on nodes with all these [tags](../operate/zones.md).");
    STRICT_TAGS = Setting::new("invoker-resources-strict-policy", &[Function, App], Custom {
            summary: || "`true` or `false`".to_owned(),
            json_types: &["boolean"],
            check: tags::check_policy,
        })
        .described("With `false`, the code runs on any node while none has the tags. The default is `true`.");
    ORDERED = Setting::new(names::ORDERED, &[Rule], Custom {
            summary: || "`true`, `false` or a JSON pointer".to_owned(),
            json_types: &["boolean", "string"],
            check: |value, _| RuleOrdering::parse(value).map(drop).map_err(|error| Flaw::Refused(error.to_string())),
        })
        .also_called(&["order", "ordering", "orderingkey"])
        .described("Runs the events with one key [in order](../functions/ordering.md). `--ordered` sets it.");
}

impl Setting {
    /// Whether `annotations` give this [`Flag`] the JSON value `true`.
    pub fn is_on(&self, annotations: &Parameters) -> bool {
        annotations.get(self.name).is_some_and(|value| value.as_str() == "true")
    }

    const fn new(name: &'static str, entities: &'static [Annotated], value: ValueType) -> Self {
        Self { name, entities, value, requires: None, synonyms: &[], description: "" }
    }

    const fn requiring(self, flag: &'static str) -> Self {
        Self { requires: Some(flag), ..self }
    }

    const fn also_called(self, synonyms: &'static [&'static str]) -> Self {
        Self { synonyms, ..self }
    }

    const fn described(self, description: &'static str) -> Self {
        Self { description, ..self }
    }
}

fn check_web_auth(value: &RawJson, _: &Subject<'_>) -> Result<(), Flaw> {
    if value.is_null() || value.as_str().starts_with(['[', '{']) {
        return Err(Flaw::Surprising("admits nobody; its value must be `true`, `false`, a string or a number"));
    }
    Ok(())
}

/// As in OpenWhisk, only the creation of a trigger checks the name, and the feed need not exist.
fn check_feed(value: &RawJson, subject: &Subject<'_>) -> Result<(), Flaw> {
    if subject.entity != Trigger {
        let surprise = Flaw::Surprising("marks a feed action whatever its value; remove it");
        return if value.is_truthy() { Ok(()) } else { Err(surprise) };
    }
    let path = value.read::<String>().unwrap_or_default();
    let mut segments = path.split('/').filter(|segment| !segment.is_empty()).peekable();
    let is_name = segments.peek().is_some() && segments.all(|segment| EntityName::new(segment).is_ok());
    match (is_name, subject.is_complete) {
        (true, _) => Ok(()),
        (false, true) => Err(Flaw::Refused(protocol::messages::FEED_NAME_INVALID.to_owned())),
        (false, false) => Err(Flaw::Surprising("has no effect; its value must be the name of a feed action")),
    }
}

fn check_failure_alert(value: &RawJson, _: &Subject<'_>) -> Result<(), Flaw> {
    let threshold = FailureThreshold::parse(&value.read().unwrap_or_default());
    threshold.map(drop).map_err(|cause| Flaw::Refused(format!("The annotation '{}' {cause}.", FAILURE_ALERT.name)))
}

fn check_fork(value: &RawJson, subject: &Subject<'_>) -> Result<(), Flaw> {
    let forks = value.read::<bool>().map_err(|_| Flaw::Surprising(NOT_A_BOOLEAN))?;
    if forks && subject.kind.is_some_and(|kind| !kind.starts_with("python")) {
        return Err(Flaw::Surprising("has no effect; it applies only to Python functions"));
    }
    Ok(())
}

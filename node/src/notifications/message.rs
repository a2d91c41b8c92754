//! The bodies that are posted. In each format, names and errors are shown as they are, and cannot mention anybody.

use protocol::{
    EntityName,
    incident::{IncidentKind, Notice, NoticePage, NoticeStatus, shorten},
};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use url::Url;
use whisp_feeds::sources::incidents::{describe_missed, notice_json, summary};

use crate::incidents::operators;

/// Discord's limit of 2,000 characters is the lowest.
const MAX_TEXT_BYTES: usize = 1900;
const NOT_REPEATED: &str = "\n  Failed work does not run again by itself; whisp dlq list shows what can be redriven.";
const JSON: &str = "application/json";

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum MessageFormat {
    Webhook,
    Slack,
    Discord,
    Ntfy,
}

pub(super) struct Message {
    text: String,
    events: Vec<Value>,
}

impl MessageFormat {
    const ALL: [Self; 4] = [Self::Webhook, Self::Slack, Self::Discord, Self::Ntfy];

    /// The format called `name`, or else the one that the host of `url` is known to take.
    pub fn choose(name: Option<&str>, url: &Url) -> Result<Self, String> {
        if let Some(name) = name {
            let unknown = || format!("The format must be one of {}.", Self::ALL.map(Self::name).join(", "));
            return Self::ALL.into_iter().find(|format| format.name() == name).ok_or_else(unknown);
        }
        let labels: Vec<&str> = url.host_str().unwrap_or_default().split('.').collect();
        Ok(match labels[..] {
            [.., "slack" | "slack-gov", "com"] => Self::Slack,
            [.., "discord" | "discordapp", "com"] => Self::Discord,
            ["ntfy", ..] => Self::Ntfy,
            _ => Self::Webhook,
        })
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::Webhook => "webhook",
            Self::Slack => "slack",
            Self::Discord => "discord",
            Self::Ntfy => "ntfy",
        }
    }
}

impl Message {
    pub fn test(namespace: &EntityName, public_url: &str) -> Self {
        let text =
            format!("{}\nThis is a test. Failures and recoveries will arrive here.", heading(namespace, public_url));
        Self { text, events: Vec::new() }
    }

    /// As many of the first notices as fit one message, and the number of the last.
    pub fn of_first(page: &NoticePage, public_url: &str) -> Option<(Self, u64)> {
        let mut text = heading(&page.notices.first()?.key.namespace, public_url);
        if page.missed > 0 {
            text += &format!("\n{}", describe_missed(page.missed));
        }
        let (mut events, mut position) = (Vec::new(), 0);
        for notice in &page.notices {
            let lines = lines(notice);
            if !events.is_empty() && text.len() + lines.len() > MAX_TEXT_BYTES {
                break;
            }
            text += &lines;
            events.push(notice_json(notice));
            position = notice.number;
        }
        Some((Self { text: shorten(&text, MAX_TEXT_BYTES), events }, position))
    }

    /// The content type and the body.
    pub fn encode(&self, format: MessageFormat) -> (&'static str, String) {
        let Self { text, events } = self;
        // Nothing is formatted or linked in a code block, and only a backtick can end one.
        let block = format!("```\n{}\n```", text.replace('`', "'"));
        let body = match format {
            MessageFormat::Ntfy => return ("text/plain; charset=utf-8", text.clone()),
            MessageFormat::Webhook => json!({ "text": text, "events": events }),
            MessageFormat::Discord => json!({ "content": block, "allowed_mentions": { "parse": [] } }),
            MessageFormat::Slack => {
                let escaped = block.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;");
                json!({ "text": escaped, "unfurl_links": false, "unfurl_media": false })
            }
        };
        (JSON, body.to_string())
    }
}

fn heading(namespace: &EntityName, public_url: &str) -> String {
    if *namespace == operators() { format!("Whisp at {public_url}") } else { format!("{namespace} at {public_url}") }
}

/// Each line begins with a line break.
fn lines(Notice { status, key, incident, .. }: &Notice) -> String {
    let summary = summary(key, incident.count, *status);
    if *status == NoticeStatus::Recovered {
        let advice = if key.kind == IncidentKind::Work { NOT_REPEATED } else { "" };
        return format!("\nRECOVERED: {summary}{advice}");
    }
    let details = incident.activation.map(|id| format!("\n  whisp activation get {id}")).unwrap_or_default();
    format!("\nFAILING: {summary}\n  {}{details}", incident.message)
}

#[cfg(test)]
mod tests {
    use protocol::incident::{Incident, IncidentKey};

    use super::{MessageFormat::*, *};

    fn page(count: u64, error: &str) -> NoticePage {
        let mut incident = Incident::default();
        (incident.count, incident.message) = (2, error.to_owned());
        let key = IncidentKey::parse(IncidentKind::Work, "shop/mail").unwrap();
        let notice =
            |number| Notice { number, status: NoticeStatus::Failing, key: key.clone(), incident: incident.clone() };
        NoticePage { notices: (1..=count).map(notice).collect(), missed: 0, newest: count }
    }

    fn body(page: &NoticePage, format: MessageFormat) -> Value {
        serde_json::from_str(&Message::of_first(page, "host").unwrap().0.encode(format).1).unwrap()
    }

    #[test]
    fn error_text_stays_text() {
        let page = page(1, "``` <!channel> & @everyone");
        let block =
            |error: &str| format!("```\nshop at host\nFAILING: The action mail failed 2 times.\n  {error}\n```");
        assert_eq!(body(&page, Slack)["text"], block("''' &lt;!channel&gt; &amp; @everyone"));
        let content = block("''' <!channel> & @everyone");
        assert_eq!(body(&page, Discord), json!({ "content": content, "allowed_mentions": { "parse": [] } }));
    }

    #[test]
    fn notices_that_do_not_fit_wait_for_the_next_message() {
        let page = page(50, &"x".repeat(400));
        assert_eq!(Message::of_first(&page, "host").unwrap().1, 4);
        assert!(body(&page, Discord)["content"].as_str().unwrap().len() <= 2000);
    }

    #[test]
    fn the_host_selects_the_format() {
        let hosts = ["hooks.slack.com", "discord.com", "ntfy.sh", "slack.com.example.org"];
        let formats = hosts.map(|host| MessageFormat::choose(None, &format!("https://{host}/x").parse().unwrap()));
        assert_eq!(formats, [Slack, Discord, Ntfy, Webhook].map(Ok));
    }
}

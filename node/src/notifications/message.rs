//! The bodies that are posted. In each format, names and errors are shown as they are, and cannot mention anybody.

use protocol::{
    EntityName,
    incident::{IncidentKey, IncidentKind, Notice, NoticePage, NoticeStatus, OVERFLOW, shorten},
};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use url::Url;
use whisp_feeds::sources::incidents::{describe_missed, notice_json, summary};

use crate::notifications::operators;

/// Discord's limit of 2,000 characters is the lowest.
const MAX_TEXT_BYTES: usize = 1900;
const NOT_REPEATED: &str = "\n  Any work that is still in whisp dlq list runs again only if you redrive it.";
const JSON: &str = "application/json";

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum MessageFormat {
    Webhook,
    Slack,
    Discord,
    Ntfy,
    Teams,
}

pub(super) struct Message {
    text: String,
    events: Vec<Value>,
}

impl MessageFormat {
    const ALL: [Self; 5] = [Self::Webhook, Self::Slack, Self::Discord, Self::Ntfy, Self::Teams];

    /// The format called `name`, or else the one that the host of `url` is known to take.
    pub fn choose(name: Option<&str>, url: &Url) -> Result<Self, String> {
        if let Some(name) = name {
            let unknown = || format!("The format must be one of {}.", Self::ALL.map(Self::name).join(", "));
            return Self::ALL.into_iter().find(|format| format.name() == name).ok_or_else(unknown);
        }
        Ok(Self::of_host(url))
    }

    fn of_host(url: &Url) -> Self {
        let labels: Vec<&str> = url.host_str().unwrap_or_default().split('.').collect();
        match labels[..] {
            [.., "slack" | "slack-gov", "com"] => Self::Slack,
            [.., "discord" | "discordapp", "com"] => Self::Discord,
            ["ntfy", ..] => Self::Ntfy,
            [.., "api", "powerplatform", "com"]
            | [.., "logic", "azure", "com" | "us"]
            | [.., "webhook", "office", "com"] => Self::Teams,
            _ => Self::Webhook,
        }
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::Webhook => "webhook",
            Self::Slack => "slack",
            Self::Discord => "discord",
            Self::Ntfy => "ntfy",
            Self::Teams => "teams",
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
    pub fn encode(&self, format: MessageFormat, url: &Url) -> (&'static str, String) {
        let Self { text, events } = self;
        // Nothing is formatted or linked in a code block, and only a backtick can end one.
        let block = format!("```\n{}\n```", text.replace('`', "'"));
        let body = match format {
            MessageFormat::Ntfy => return ("text/plain; charset=utf-8", text.clone()),
            MessageFormat::Webhook => {
                // A workflow of Teams accepts a body without a card, and then shows nothing.
                let is_teams = MessageFormat::of_host(url) == MessageFormat::Teams;
                let mut body = if is_teams { card(text) } else { json!({}) };
                body["text"] = json!(without_tags(&block));
                body["events"] = json!(events);
                body
            }
            MessageFormat::Teams => card(text),
            MessageFormat::Discord => json!({ "content": block, "allowed_mentions": { "parse": [] } }),
            MessageFormat::Slack => {
                let escaped = block.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;");
                json!({ "text": escaped, "unfurl_links": false, "unfurl_media": false })
            }
        };
        (JSON, body.to_string())
    }
}

/// A message with an Adaptive Card. Unlike a `TextBlock`, a `TextRun` is not read as Markdown.
fn card(text: &str) -> Value {
    let paragraph = |line: &str| {
        let run = json!({ "type": "TextRun", "text": without_tags(line), "fontType": "Monospace" });
        json!({ "type": "RichTextBlock", "spacing": "None", "inlines": [run] })
    };
    let content = json!({
        "$schema": "http://adaptivecards.io/schemas/adaptive-card.json",
        "type": "AdaptiveCard",
        "version": "1.2",
        "msteams": { "width": "Full" },
        "body": text.lines().map(paragraph).collect::<Vec<_>>(),
    });
    let attachment =
        json!({ "contentType": "application/vnd.microsoft.card.adaptive", "contentUrl": null, "content": content });
    json!({ "type": "message", "attachments": [attachment] })
}

/// Breaks mentions such as `<!channel>` and `<at>` with a zero-width space, because a receiver may replace them before
/// it looks for code blocks.
fn without_tags(text: &str) -> String {
    text.replace('<', "<\u{200b}")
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
    let mut lines = format!("\nFAILING: {summary}\n  {}", incident.message);
    lines.extend(incident.activation.map(|id| format!("\n  whisp activation get {id}")));
    lines.extend(commands(key).iter().map(|command| format!("\n  {command}")));
    lines
}

/// The commands that say more about the subject.
fn commands(key: &IncidentKey) -> Vec<String> {
    // Another namespace's action is listed without that namespace.
    let name = key.name.strip_prefix('/').and_then(|path| path.split_once('/')).map_or(&*key.name, |(_, name)| name);
    // Of the characters that a name can have, a shell interprets only these.
    let name = if name.contains([' ', '&']) { format!("\"{name}\"") } else { name.to_owned() };
    match key.kind {
        _ if key.name == OVERFLOW => Vec::new(),
        IncidentKind::Calls => vec![format!("whisp activation list {name} --errors"), format!("whisp stats {name}")],
        IncidentKind::Rule => vec![format!("whisp rule get {name}")],
        _ => Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use protocol::incident::Incident;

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
        body_for(page, format, "https://example.org")
    }

    fn body_for(page: &NoticePage, format: MessageFormat, url: &str) -> Value {
        serde_json::from_str(&Message::of_first(page, "host").unwrap().0.encode(format, &url.parse().unwrap()).1)
            .unwrap()
    }

    #[test]
    fn error_text_stays_text() {
        let page = page(1, "``` <!channel> & @everyone");
        let block =
            |error: &str| format!("```\nshop at host\nFAILING: The action mail failed 2 times.\n  {error}\n```");
        assert_eq!(body(&page, Slack)["text"], block("''' &lt;!channel&gt; &amp; @everyone"));
        assert_eq!(body(&page, Webhook)["text"], block("''' <\u{200b}!channel> & @everyone"));
        assert_eq!(body(&page, Webhook)["events"][0]["message"], "``` <!channel> & @everyone");
        let content = block("''' <!channel> & @everyone");
        assert_eq!(body(&page, Discord), json!({ "content": content, "allowed_mentions": { "parse": [] } }));
    }

    #[test]
    fn teams_gets_a_card_without_mentions_also_from_a_plain_webhook_target() {
        let page = page(1, "<at>ada");
        let attachments = &body(&page, Teams)["attachments"];
        assert_eq!(attachments[0]["content"]["body"][2]["inlines"][0]["text"], "  <\u{200b}at>ada");
        let both = body_for(&page, Webhook, "https://example.logic.azure.com");
        assert_eq!((&both["attachments"], &both["events"][0]["name"]), (attachments, &json!("mail")));
        assert_eq!(body(&page, Webhook).get("attachments"), None);
    }

    #[test]
    fn a_name_is_one_word_of_its_command() {
        let last = |path| commands(&IncidentKey::parse(IncidentKind::Calls, path).unwrap()).pop().unwrap_or_default();
        let shown = ["shop/a&b c", "shop//bank/cards/pay", "shop/*"].map(last);
        assert_eq!(shown, [r#"whisp stats "a&b c""#, "whisp stats cards/pay", ""]);
    }

    #[test]
    fn notices_that_do_not_fit_wait_for_the_next_message() {
        let page = page(50, &"x".repeat(400));
        assert_eq!(Message::of_first(&page, "host").unwrap().1, 4);
        assert!(body(&page, Discord)["content"].as_str().unwrap().len() <= 2000);
    }

    #[test]
    fn the_host_selects_the_format() {
        let hosts =
            ["hooks.slack.com", "discord.com", "ntfy.sh", "example.api.powerplatform.com", "slack.com.example.org"];
        let formats = hosts.map(|host| MessageFormat::choose(None, &format!("https://{host}/x").parse().unwrap()));
        assert_eq!(formats, [Slack, Discord, Ntfy, Teams, Webhook].map(Ok));
    }
}

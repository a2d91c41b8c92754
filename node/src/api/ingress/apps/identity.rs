//! The headers that tell an app who calls it. Clients cannot set any header that begins with `x-whisp-`.

use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use whisp_apps::serving::AppCaller;
use whisp_entities::auth::Role;

use crate::api::ingress::identity::APP_HEADERS;

/// Encoded besides what is not ASCII. Servers trim spaces, which could make two identities equal.
const ENCODED: &AsciiSet = &CONTROLS.add(b'%').add(b' ');

/// `None` for an anonymous caller.
pub(super) fn headers(caller: &AppCaller) -> Option<[(&'static str, String); 3]> {
    let (name, id, role) = match caller {
        AppCaller::Anonymous => return None,
        AppCaller::Code(action) => {
            let name = action.to_string();
            (encode(&[&name]), encode(&["code:", &name]), Role::Invoker)
        }
        AppCaller::Key(holder) | AppCaller::Browser(holder) => {
            let (name, id) = match (holder.person(), holder.key_name()) {
                (Some(person), _) => (person.name.as_str(), encode(&["sso:", &person.provider, ":", &person.id])),
                (None, Some(key)) => (key, encode(&["key:", key])),
                (None, None) => (holder.subject(), encode(&["user:", holder.subject()])),
            };
            (encode(&[name]), id, holder.role())
        }
    };
    let [user_header, id_header, role_header] = APP_HEADERS;
    Some([(user_header, name), (id_header, id), (role_header, role.to_string())])
}

fn encode(parts: &[&str]) -> String {
    parts.iter().flat_map(|part| utf8_percent_encode(part, ENCODED)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_name_becomes_a_valid_header() {
        assert_eq!(encode(&["sso:", "Zoë %\r\n@example.com"]), "sso:Zo%C3%AB%20%25%0D%0A@example.com");
    }
}

//! A call whose operation leads to an app.

use actix_web::HttpResponse;
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use whisp_apps::serving::AppCaller;
use whisp_gateway::{
    Api, Backend, Operation,
    policy::{Admitted, Rejection},
};

use super::{
    call::{GatewayCall, rejection},
    without_keys::WithoutKeys,
};
use crate::api::{
    ingress::apps::{self, Entrance, Incoming},
    request::body::Body,
};

/// What would end the target of a request line.
const OUTSIDE_TARGET: &AsciiSet = &CONTROLS.add(b' ');

impl GatewayCall<'_> {
    /// Only an app's own namespace can expose it. To any other it is an action that is not exported.
    pub(super) async fn is_app(&self, api: &Api, backend: &Backend) -> bool {
        backend.action.path.namespace == api.namespace
            && self.state.entities.resolve(&api.namespace, &backend.action).await.is_ok_and(|it| it.app.is_some())
    }

    /// `path` is the end of the request's path, from the base path on.
    pub(super) async fn forward_to_app(
        &self,
        api: &Api,
        (operation, backend): (&Operation, &Backend),
        path: &str,
        admitted: &Admitted,
        body: &mut Body,
    ) -> Result<HttpResponse, Rejection> {
        let (request, below) = (self.request, below(&api.definition.base_path, path));
        if api.definition.is_ambiguous(below, operation) {
            return Err(rejection(400, "The app could take this path for another one, which has its own policy."));
        }
        if backend.method.is_some_and(|method| method != request.method().as_str()) {
            return Err(rejection(501, "An operation cannot change the method for an app. Set invoke.verb to keep."));
        }
        let mut target: String = utf8_percent_encode(backend.path.trim_end_matches('/'), OUTSIDE_TARGET).collect();
        target.push_str(if below.is_empty() { "/" } else { below });
        let without_keys = WithoutKeys::of(request, &api.definition.policy);
        let target = without_keys.target(target);

        let whole = request.uri().path();
        let prefix =
            [crate::api::transport::proxies::forwarded_prefix(request), &whole[..whole.len() - below.len()]].concat();
        let prefix = Some(prefix.as_str()).filter(|prefix| !prefix.is_empty());
        let verified = admitted.headers.iter().map(|(name, value)| (*name, value.as_str()));
        let configured = backend.headers.iter().map(|(name, value)| (&**name, &**value));
        let headers: Vec<_> = verified.chain(configured).chain(prefix.map(|it| ("x-forwarded-prefix", it))).collect();
        let (state, transaction, action) = (self.state, self.transaction, &backend.action);
        let (caller, withheld) = (&AppCaller::Anonymous, &without_keys.withheld);
        let incoming =
            Incoming { request, state, transaction, action, target: &target, headers: &headers, withheld, caller };
        Ok(apps::serve(&incoming, Entrance::Gateway, body).await)
    }
}

/// What follows `base_path` in `path`, which may encode it differently.
fn below<'a>(base_path: &str, path: &'a str) -> &'a str {
    let depth = base_path.trim_end_matches('/').matches('/').count();
    path.match_indices('/').nth(depth).map_or("", |(start, _)| &path[start..])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_app_sees_the_path_below_the_base_path() {
        for (base_path, path, expected) in [
            ("/", "", ""),
            ("/", "/a/", "/a/"),
            ("/my shop/v1", "/my%20shop/v1", ""),
            ("/my shop/v1", "/my%20shop/%761//a%2Fb", "//a%2Fb"),
        ] {
            assert_eq!(below(base_path, path), expected);
        }
    }
}

//! Tells callers from the internet from those nearby, so that a scan of ports does not find a bot's machines.

use std::net::IpAddr;

use axum::{
    extract::{Request, State},
    middleware::Next,
    response::Response,
};

use super::{
    access::ConnectionKind,
    audit::ApiCaller,
    shared::{Shared, refusal},
};

/// What a caller may learn about the bot.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Audience {
    Trusted,
    /// It is not told which bot this is.
    Stranger,
}

/// Adds the caller's [`Audience`] to the request.
pub(super) async fn classify(
    State(shared): State<Shared>,
    mut request: Request,
    next: Next,
) -> Response {
    let is_stranger = match request.extensions().get() {
        Some(ApiCaller::Address(Some(caller))) if is_public(caller.ip()) => {
            refusal(&shared, ConnectionKind::Tcp, request.headers()).is_some()
                && shared.source.meet_stranger(caller.ip())
        }
        _ => false,
    };
    request.extensions_mut().insert(if is_stranger {
        Audience::Stranger
    } else {
        Audience::Trusted
    });
    next.run(request).await
}

fn is_public(address: IpAddr) -> bool {
    let is_nearby = match address.to_canonical() {
        // Providers and VPNs such as Tailscale use 100.64.0.0/10.
        IpAddr::V4(it) => {
            it.is_private() || it.is_link_local() || matches!(it.octets(), [100, 64..128, ..])
        }
        IpAddr::V6(it) => it.is_unique_local() || it.is_unicast_link_local(),
    };
    !is_nearby && !address.to_canonical().is_loopback()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use axum::body::Body;
    use futures_util::StreamExt as _;
    use hyper::service::Service as _;
    use hyper_util::service::TowerToHyperService;
    use tokio_util::sync::CancellationToken;

    use super::*;
    use crate::api::{Source, StatusView, sample_view};
    use crate::http::routes::router;
    use apolo_base::model::Token;

    #[derive(Debug)]
    struct Named {
        has_default_address: bool,
    }

    impl Source for Named {
        fn view(&self) -> StatusView {
            let [bot_name, application] = ["Pingu", "4711"].map(|it| Some(it.to_owned()));
            StatusView { bot_name, application, ..sample_view(1) }
        }

        fn metrics(&self) -> String {
            String::new()
        }

        fn meet_stranger(&self, _address: IpAddr) -> bool {
            self.has_default_address
        }
    }

    /// Whether the status names the bot. The request goes straight to the routes, with this address as its caller.
    async fn names_bot(source: Named, path: &str, caller: [u8; 4], token: &str) -> bool {
        let routes = router(Arc::new(source), Token::parse("right"), CancellationToken::new());
        let request = Request::get(format!("/api/v1/{path}"))
            .header("authorization", format!("Bearer {token}"))
            .extension(ApiCaller::Address(Some((caller, 1).into())))
            .extension(ConnectionKind::Tcp);
        let answer = TowerToHyperService::new(routes).call(request.body(Body::empty()).unwrap());
        let (mut body, mut text) =
            (answer.await.unwrap().into_body().into_data_stream(), String::new());
        while !text.contains("\"uptimeMs\"") {
            text += &String::from_utf8_lossy(&body.next().await.unwrap().unwrap());
        }
        assert_eq!(text.contains("Pingu"), text.contains("4711"));
        text.contains("Pingu")
    }

    #[tokio::test]
    async fn only_a_public_caller_without_the_token_at_the_default_address_misses_the_name() {
        const PUBLIC: [u8; 4] = [203, 0, 113, 7];
        let node = |has_default_address| Named { has_default_address };

        for path in ["status", "cluster", "status/stream"] {
            assert!(!names_bot(node(true), path, PUBLIC, "wrong").await, "{path}");
            assert!(names_bot(node(true), path, PUBLIC, "right").await, "{path}");
            assert!(names_bot(node(true), path, [10, 0, 0, 7], "wrong").await, "{path}");
            assert!(names_bot(node(false), path, PUBLIC, "wrong").await, "{path}");
        }
    }

    #[test]
    fn addresses_of_private_networks_are_not_public() {
        let is_public = |text: &str| is_public(text.parse().unwrap());
        let nearby = "127.0.0.1 ::1 10.1.2.3 172.16.0.1 192.168.1.1 169.254.1.1 100.64.0.1 100.127.0.1 fd00::1 \
                      fe80::1 ::ffff:10.0.0.1";

        assert_eq!(nearby.split(' ').find(|it| is_public(it)), None);
        assert!(["203.0.113.7", "100.128.0.1", "2001:db8::1"].into_iter().all(is_public));
    }
}

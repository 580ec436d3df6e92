//! The page, health and metrics over HTTP: `/`, `/healthz`, `/readyz`, `/home`, `/metrics`.
//!
//! Reads the published report and the events; whoever asks can change nothing. Must not show the
//! whole report by default: every local user can ask here, and the report is for a group.

use super::balancers::Balancers;
use super::page::{self, History};
use super::readiness::{LOOP_AGE_MAX, home_probe, lag_max, unready_reason};
use super::{metrics, origin};
use crate::control::READERS_GROUP;
use bytes::Bytes;
use http::header::{
    CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE, HeaderValue, X_CONTENT_TYPE_OPTIONS,
};
use http::{Method, Request, Response, StatusCode};
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use log::debug;
use parking_lot::Mutex;
use pgaa_base::clock::Clocks;
use pgaa_base::events::Events;
use pgaa_core::failover::home::{Answer, HomeKey, Probe};
use pgaa_core::status::StatusReport;
use pgaa_core::time::{Mono, Wall};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::timeout;

/// Connections served at once; a scraper needs one.
const CONNECTIONS_MAX: usize = 32;

/// How long one connection may last: answers come from memory.
const CONNECTION_MAX: Duration = Duration::from_secs(10);

/// The page loads only its own script and style, and no other page can frame it.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; img-src data:; \
                      base-uri 'none'; form-action 'none'; frame-ancestors 'none'";

/// The HTTP port's interface to the agent, beside its reports.
pub trait HttpHost: Send + Sync {
    /// The journal of events.
    fn events(&self) -> &Events;

    /// Notes that the metrics were read.
    fn note_scrape(&self);
}

/// The data that all requests share.
pub struct Site {
    /// The time.
    pub clocks: Clocks,
    /// Learns that load balancers ask.
    pub balancers: Arc<Balancers>,
    /// The agent.
    pub host: Arc<dyn HttpHost>,
    /// The DNS names by which browsers may ask.
    pub names: Vec<String>,
    /// `network.http_status`
    pub serves_status: bool,
}

/// Serves until the sender of the reports is gone. The reports' arrival is the loop's pulse.
pub async fn run(
    listener: TcpListener,
    mut status: watch::Receiver<Arc<StatusReport>>,
    site: Site,
) -> anyhow::Result<()> {
    let (clocks, site) = (site.clocks, Arc::new(site));
    let history = Arc::new(Mutex::new(History::default()));
    let mut turned_at = clocks.mono();
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            changed = status.changed() => {
                if changed.is_err() {
                    return Ok(());
                }
                turned_at = clocks.mono();
                history.lock().note(turned_at, &status.borrow());
            }
            accepted = listener.accept(), if connections.len() < CONNECTIONS_MAX => match accepted {
                Ok((stream, from)) => {
                    let report = status.borrow().clone();
                    let (site, history) = (Arc::clone(&site), Arc::clone(&history));
                    let view = ServedView { from: from.ip(), report, turned_at, site, history };
                    connections.spawn(serve_connection(stream, view));
                }
                Err(error) => {
                    // Out of file descriptors, most likely; a pause lets some be closed.
                    debug!("a health connection can't be accepted: {error}");
                    tokio::time::sleep(Duration::from_millis(100)).await;
                }
            },
            Some(_) = connections.join_next() => {}
        }
    }
}

/// The data that one connection is served from.
struct ServedView {
    from: std::net::IpAddr,
    report: Arc<StatusReport>,
    turned_at: Mono,
    site: Arc<Site>,
    history: Arc<Mutex<History>>,
}

async fn serve_connection(stream: TcpStream, view: ServedView) {
    let service = service_fn(move |request: Request<Incoming>| {
        let answer = route_request(&request, &view);
        async move { Ok::<_, Infallible>(answer) }
    });
    // One request a connection: a kept connection would show an old report again.
    let connection = http1::Builder::new()
        .keep_alive(false)
        .timer(TokioTimer::new())
        .header_read_timeout(CONNECTION_MAX)
        .serve_connection(TokioIo::new(stream), service);
    match timeout(CONNECTION_MAX, connection).await {
        Ok(Ok(())) | Err(_) => {}
        Ok(Err(error)) => debug!("a health connection broke: {error}"),
    }
}

fn route_request(request: &Request<Incoming>, view: &ServedView) -> Response<Full<Bytes>> {
    let (method, uri, headers) = (request.method(), request.uri(), request.headers());
    if method != Method::GET && method != Method::HEAD {
        return text_response(
            StatusCode::METHOD_NOT_ALLOWED,
            "only GET and HEAD\n".to_owned(),
        );
    }
    if !origin::is_for_us(headers, &view.site.names)
        && (uri.path() == "/" || origin::may_be_page(headers))
    {
        let message = "use this node's address, or add this name to network.names\n";
        return text_response(StatusCode::MISDIRECTED_REQUEST, message.to_owned());
    }
    let now = view.site.clocks.mono();
    let age = now.since(view.turned_at);
    if let Some(probe) = home_probe(uri) {
        return home_response(&probe, view, age);
    }
    match uri.path() {
        "/" => {
            let events = view.site.host.events().since(Wall(0));
            let html = page::render_page(&view.report, &view.history.lock(), &events, age);
            typed_response(StatusCode::OK, "text/html; charset=utf-8", html)
        }
        "/page.css" => typed_response(
            StatusCode::OK,
            "text/css; charset=utf-8",
            page::STYLE.to_owned(),
        ),
        "/page.js" => typed_response(
            StatusCode::OK,
            "text/javascript; charset=utf-8",
            page::SCRIPT.to_owned(),
        ),
        "/healthz" => health_response(age),
        "/readyz" => {
            view.site.balancers.note_probe(now);
            readiness_response(
                &view.report,
                view.site.balancers.readiness_age(age, now),
                uri.query(),
            )
        }
        "/status" if view.site.serves_status => match serde_json::to_string(view.report.as_ref()) {
            Ok(json) => typed_response(StatusCode::OK, "application/json", json),
            Err(error) => text_response(StatusCode::INTERNAL_SERVER_ERROR, format!("{error}\n")),
        },
        "/status" => text_response(
            StatusCode::FORBIDDEN,
            format!(
                "run `pgaa-agent status -o json` as a member of group {READERS_GROUP}, or set network.http_status\n"
            ),
        ),
        "/metrics" => {
            view.site.host.note_scrape();
            let age_ms = u64::try_from(age.as_millis()).unwrap_or(u64::MAX);
            typed_response(
                StatusCode::OK,
                metrics::MEDIA_TYPE,
                metrics::render_metrics(&view.report, age_ms),
            )
        }
        _ => text_response(
            StatusCode::NOT_FOUND,
            "there are /, /healthz, /readyz, /home, /home/site and /metrics\n".to_owned(),
        ),
    }
}

fn health_response(age: Duration) -> Response<Full<Bytes>> {
    if age <= LOOP_AGE_MAX {
        return text_response(StatusCode::OK, "ok\n".to_owned());
    }
    let message = format!("the agent's loop has not turned for {} s\n", age.as_secs());
    text_response(StatusCode::SERVICE_UNAVAILABLE, message)
}

fn readiness_response(
    report: &StatusReport,
    age: Duration,
    query: Option<&str>,
) -> Response<Full<Bytes>> {
    let Ok(lag_max) = lag_max(query) else {
        let message = "max_lag has to be like 2s or 500ms\n".to_owned();
        return text_response(StatusCode::BAD_REQUEST, message);
    };
    match unready_reason(report, age, lag_max) {
        Some(reason) => text_response(StatusCode::SERVICE_UNAVAILABLE, format!("{reason}\n")),
        None if report.rows.is_clean() => text_response(StatusCode::OK, "ready\n".to_owned()),
        None => {
            let message = "ready; rows are being compared with the other nodes\n";
            text_response(StatusCode::OK, message.to_owned())
        }
    }
}

fn home_response(probe: &Probe, view: &ServedView, age: Duration) -> Response<Full<Bytes>> {
    let (report, balancers, now) = (&view.report, &view.site.balancers, view.site.clocks.mono());
    balancers.note_probe(now);
    let age = balancers.readiness_age(age, now);
    if balancers.answer_home(probe, view.from, report, age) == Answer::Yes {
        return text_response(StatusCode::OK, "this node\n".to_owned());
    }
    let home = match probe {
        Probe::OwnSite => report.home.site,
        Probe::Home(HomeKey::Site(name)) if report.home.sites.contains_key(name) => {
            report.home.sites[name]
        }
        Probe::Home(_) | Probe::LastResort => report.home.mesh,
    };
    let member = report.members.iter().find(|m| Some(m.node) == home);
    let message = member.map_or("none", |member| &member.name);
    text_response(StatusCode::SERVICE_UNAVAILABLE, format!("{message}\n"))
}

fn text_response(status: StatusCode, body: String) -> Response<Full<Bytes>> {
    typed_response(status, "text/plain; charset=utf-8", body)
}

fn typed_response(
    status: StatusCode,
    media_type: &'static str,
    body: String,
) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::new(Bytes::from(body)));
    *response.status_mut() = status;
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(media_type));
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    headers.insert(CONTENT_SECURITY_POLICY, HeaderValue::from_static(POLICY));
    headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    headers.insert(
        "cross-origin-resource-policy",
        HeaderValue::from_static("same-origin"),
    );
    response
}

#[cfg(test)]
mod tests {
    use super::*;
    use pgaa_fixtures as fixture;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    struct Journal(
        Events,
        #[expect(dead_code, reason = "it is removed with the journal")] tempfile::TempDir,
    );

    impl HttpHost for Journal {
        fn events(&self) -> &Events {
            &self.0
        }

        fn note_scrape(&self) {}
    }

    fn site(serves_status: bool) -> Site {
        let directory = tempfile::tempdir().unwrap();
        let host = Arc::new(Journal(Events::open(directory.path()), directory));
        Site {
            clocks: Clocks::start(),
            balancers: Arc::default(),
            host,
            names: Vec::new(),
            serves_status,
        }
    }

    async fn get(address: std::net::SocketAddr, request: &str) -> String {
        let mut stream = TcpStream::connect(address).await.unwrap();
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await.unwrap();
        answer
    }

    #[tokio::test]
    async fn each_path_answers_over_a_real_connection() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let (reports, status) = watch::channel(Arc::new(fixture::mesh()));
        let served = tokio::spawn(run(listener, status, site(false)));
        let path = |path: &str| format!("GET {path} HTTP/1.1\r\nHost: x\r\n\r\n");
        assert!(
            get(address, &path("/healthz"))
                .await
                .starts_with("HTTP/1.1 200")
        );
        assert!(
            get(address, &path("/readyz"))
                .await
                .starts_with("HTTP/1.1 200")
        );
        assert!(
            get(address, &path("/metrics"))
                .await
                .contains("\npgaa_node_ready 1\n")
        );
        assert!(
            get(address, &path("/status"))
                .await
                .starts_with("HTTP/1.1 403")
        );
        assert!(get(address, &path("/x")).await.starts_with("HTTP/1.1 404"));
        let post = "POST /status HTTP/1.1\r\nHost: x\r\nContent-Length: 0\r\n\r\n";
        assert!(get(address, post).await.starts_with("HTTP/1.1 405"));
        assert!(
            get(address, "nonsense\r\n\r\n")
                .await
                .starts_with("HTTP/1.1 400")
        );
        reports.send_replace(Arc::new(fixture::forming()));
        let answer = get(address, &path("/readyz")).await;
        assert!(answer.starts_with("HTTP/1.1 503"), "{answer}");
        assert!(
            answer.ends_with("forming: peers answer, none is a member\n"),
            "{answer}"
        );
        drop(reports);
        served.await.unwrap().unwrap();
    }

    #[tokio::test]
    async fn the_report_is_served_if_the_operator_allows_it() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let (_reports, status) = watch::channel(Arc::new(fixture::mesh()));
        tokio::spawn(run(listener, status, site(true)));
        let answer = get(address, "GET /status HTTP/1.1\r\nHost: x\r\n\r\n").await;
        assert!(answer.contains("\"schema_version\":1,"), "{answer}");
        for path in ["/", "/status", "/metrics"] {
            let browser = |host| {
                format!("GET {path} HTTP/1.1\r\nHost: {host}\r\nAccept-Language: en\r\n\r\n")
            };
            assert!(
                get(address, &browser("x"))
                    .await
                    .starts_with("HTTP/1.1 421"),
                "{path}"
            );
            assert!(
                get(address, &browser("localhost"))
                    .await
                    .starts_with("HTTP/1.1 200"),
                "{path}"
            );
        }
    }

    #[test]
    fn a_loop_that_hangs_is_unhealthy() {
        assert_eq!(health_response(LOOP_AGE_MAX).status(), StatusCode::OK);
        let hangs = health_response(LOOP_AGE_MAX + Duration::from_secs(1));
        assert_eq!(hangs.status(), StatusCode::SERVICE_UNAVAILABLE);
    }
}

//! Reads time series from the Prometheus HTTP API (`/api/v1/query_range`).
//!
//! Invariant: the console builds every query itself, and limits it to one Database that the user
//! may read.

use std::collections::BTreeMap;
use std::time::Duration;

use backlot_api::fleet::Address;
use backlot_standard::metrics::Panel;
use http::{Request, StatusCode, Uri};
use jiff::Timestamp;
use kube::{Client, Config};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;

use crate::failure::Failure;

/// Number of points in a series.
const POINTS: i64 = 120;
/// Minimum window of a rate, which needs several samples at the usual scrape interval of 30 s.
const MIN_RATE_SECONDS: i64 = 120;
const TIMEOUT: Duration = Duration::from_secs(10);

/// Points as Unix time in seconds and value, by member name.
pub(crate) type Series = BTreeMap<String, Vec<(i64, f64)>>;

/// A Prometheus server that scrapes the members with the labels of the chart's `PodMonitor`.
pub struct Prometheus {
    client: Client,
    path_prefix: String,
    site_label: Option<String>,
}

#[derive(Deserialize)]
struct Response {
    data: Matrix,
}

#[derive(Deserialize)]
struct Matrix {
    result: Vec<Stream>,
}

#[derive(Deserialize)]
struct Stream {
    metric: BTreeMap<String, String>,
    values: Vec<(i64, String)>,
}

impl Prometheus {
    /// Connects to the server at `url`. If it has the metrics of several sites, `site_label` is the
    /// label that contains the site name.
    ///
    /// # Errors
    ///
    /// Fails if the URL uses HTTPS and the system has no CA certificates.
    pub fn at_url(url: Uri, site_label: Option<String>) -> kube::Result<Self> {
        let mut config = Config::new(url);
        if config.cluster_url.scheme_str() == Some("http") {
            // Otherwise kube loads the system's CA certificates, and the image has none.
            config.root_cert = Some(vec![]);
        }
        Ok(Self {
            client: config.try_into()?,
            path_prefix: String::new(),
            site_label,
        })
    }

    /// Connects to `service`, given as `NAME:PORT`, through the API server's proxy.
    pub fn at_service(client: Client, namespace: &str, service: &str) -> Self {
        Self {
            client,
            path_prefix: format!("/api/v1/namespaces/{namespace}/services/{service}/proxy"),
            site_label: None,
        }
    }

    /// Returns the series of a panel for the last `seconds`, summed per member.
    pub(crate) async fn series(
        &self,
        at: &Address,
        panel: &Panel,
        seconds: i64,
    ) -> Result<Series, Failure> {
        let step = seconds / POINTS;
        let end = Timestamp::now().as_second();
        let query = self.query(at, panel, step)?;
        let query = utf8_percent_encode(&query, NON_ALPHANUMERIC);
        let (prefix, start) = (&self.path_prefix, end - seconds);
        let uri = format!(
            "{prefix}/api/v1/query_range?query={query}&start={start}&end={end}&step={step}"
        );
        let request = Request::get(uri).body(vec![]);
        let request = request.map_err(|error| Failure::bad_request(error.to_string()))?;
        let response = tokio::time::timeout(TIMEOUT, self.client.request::<Response>(request));
        let timed_out = |_| Failure::new(StatusCode::GATEWAY_TIMEOUT, "the query timed out");
        let streams = response.await.map_err(timed_out)??.data.result;
        let series = streams.into_iter().filter_map(|mut stream| {
            let points = stream.values.iter();
            let points = points.filter_map(|(time, value)| Some((*time, value.parse().ok()?)));
            Some((stream.metric.remove("member")?, points.collect()))
        });
        Ok(series.collect())
    }

    fn query(&self, at: &Address, panel: &Panel, step: i64) -> Result<String, Failure> {
        let metric = &panel.metric;
        // The name comes from an image, which must not be able to select other Databases.
        if !metric
            .chars()
            .all(|it| it.is_ascii_alphanumeric() || "_:".contains(it))
        {
            let message = format!("the image's manifest has the invalid metric name `{metric}`");
            return Err(Failure::bad_request(message));
        }
        let site = self
            .site_label
            .as_ref()
            .map(|it| format!(",{it}=\"{}\"", at.site));
        let (namespace, name, site) = (&at.namespace, &at.name, site.unwrap_or_default());
        let mut series = format!("{metric}{{database=\"{namespace}/{name}\"{site}}}");
        if panel.rate {
            series = format!("rate({series}[{}s])", step.max(MIN_RATE_SECONDS));
        }
        Ok(format!("sum by (member) ({series})"))
    }
}

//! What a person may see and do. The hub has no rules of its own: it asks its cluster.
//!
//! Two rights are needed in a namespace, or in all: the verb on the resource, such as `list fleetdatabases`; and `get`, for
//! writes `update`, on the `fleetsites` of that name. Invariant: a question without an answer is an error, never a "no" that
//! would make a list shorter.

use std::collections::{BTreeSet, HashMap};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use backlot_api::fleet::{Address, GROUP};
use backlot_core::fleet::columns;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use http::StatusCode;
use k8s_openapi::api::authentication::v1::UserInfo;
use k8s_openapi::api::authorization::v1::{
    ResourceAttributes, SubjectAccessReview, SubjectAccessReviewSpec,
};
use kube::Api;
use kube::api::PostParams;
use tokio::time::Instant;

use crate::context::Hub;
use crate::failure::Failure;
use crate::seats::Seat;
use crate::view::{Entry, View};

/// How long an answer holds, so also how long a watch outlives a right.
const REMEMBERED: Duration = Duration::from_secs(10);
const QUESTIONS_AT_ONCE: usize = 8;

/// One person's rights, for one request.
pub(crate) struct Access {
    hub: Arc<Hub>,
    _seat: Seat,
    user: UserInfo,
    answers: Mutex<HashMap<Question, (bool, Instant)>>,
}

#[derive(Clone, PartialEq, Eq, Hash)]
struct Question {
    verb: &'static str,
    resource: String,
    name: String,
    /// Empty for all.
    namespace: String,
}

impl Question {
    fn site(verb: &'static str, site: &str, namespace: &str) -> Self {
        Self {
            verb,
            resource: "fleetsites".to_owned(),
            name: site.to_owned(),
            namespace: namespace.to_owned(),
        }
    }
}

impl Access {
    pub fn new(hub: &Arc<Hub>, user: UserInfo) -> Result<Self, Failure> {
        Ok(Self {
            _seat: hub
                .seats
                .take(user.username.as_deref().unwrap_or_default())?,
            hub: Arc::clone(hub),
            user,
            answers: Mutex::default(),
        })
    }

    pub fn name(&self) -> &str {
        self.user.username.as_deref().unwrap_or_default()
    }

    /// Whether what a site has in a namespace may be seen.
    pub async fn sees(&self, site: &str, namespace: &str) -> Result<bool, Failure> {
        self.allows(Question::site("get", site, namespace)).await
    }

    /// Those whose site may be seen in their namespace.
    pub async fn visible<K: Entry>(&self, all: Vec<Arc<K>>) -> Result<Vec<Arc<K>>, Failure> {
        self.keep(all, |it| {
            Question::site("get", it.site(), it.namespace_or_empty())
        })
        .await
    }

    /// The same, of those that may be listed. The API server asks that itself for requests that come through it.
    pub async fn listable<K: Entry>(&self, all: Vec<Arc<K>>) -> Result<Vec<Arc<K>>, Failure> {
        let list = |it: &K| Question {
            verb: "list",
            resource: K::plural(&()).into(),
            name: String::new(),
            namespace: it.namespace_or_empty().to_owned(),
        };
        self.visible(self.keep(all, list).await?).await
    }

    /// What must be told of the sites that may be seen in any of these namespaces.
    pub async fn warnings(
        &self,
        view: &View,
        namespaces: &BTreeSet<&str>,
    ) -> Result<Vec<String>, Failure> {
        let mut warnings = vec![];
        for site in view.sites.all() {
            let Some(warning) = columns::warning(&site) else {
                continue;
            };
            for namespace in namespaces {
                if self.sees(site.site(), namespace).await? {
                    warnings.push(warning);
                    break;
                }
            }
        }
        Ok(warnings)
    }

    /// Fails unless a Database may be read (`get`), made (`create`) or edited (`update`).
    pub async fn require(&self, verb: &'static str, at: &Address) -> Result<(), Failure> {
        let Address {
            site,
            namespace,
            name,
        } = at;
        let name = if verb == "create" {
            String::new()
        } else {
            format!("{name}.{site}")
        };
        let on_site = if verb == "get" { "get" } else { "update" };
        let question = Question {
            verb,
            resource: "fleetdatabases".to_owned(),
            name,
            namespace: namespace.clone(),
        };
        if self.allows(question).await?
            && self
                .allows(Question::site(on_site, site, namespace))
                .await?
        {
            return Ok(());
        }
        let user = self.name();
        let why = format!(
            "{user} needs the rights to {verb} fleetdatabases and to {on_site} fleetsites/{site} in the namespace {namespace}"
        );
        Err(Failure::new(StatusCode::FORBIDDEN, why))
    }

    async fn keep<K>(
        &self,
        mut all: Vec<Arc<K>>,
        question: impl Fn(&K) -> Question,
    ) -> Result<Vec<Arc<K>>, Failure> {
        let open: std::collections::HashSet<_> = all.iter().map(|it| question(it)).collect();
        // The answers for all namespaces are fetched first, or each question below would ask for them at once.
        for it in &open {
            self.ask(Question {
                namespace: String::new(),
                ..it.clone()
            })
            .await?;
        }
        let answers = stream::iter(open)
            .map(|it| async move { self.allows(it.clone()).await.map(|yes| (it, yes)) });
        let answers: HashMap<_, _> = answers
            .buffer_unordered(QUESTIONS_AT_ONCE)
            .try_collect()
            .await?;
        all.retain(|it| answers[&question(it)]);
        Ok(all)
    }

    /// Who may in all namespaces is not asked about each.
    async fn allows(&self, question: Question) -> Result<bool, Failure> {
        Ok(self
            .ask(Question {
                namespace: String::new(),
                ..question.clone()
            })
            .await?
            || self.ask(question).await?)
    }

    async fn ask(&self, question: Question) -> Result<bool, Failure> {
        let answers = || self.answers.lock().unwrap_or_else(PoisonError::into_inner);
        let known = answers().get(&question).copied();
        if let Some((is_allowed, _)) = known.filter(|(_, at)| at.elapsed() < REMEMBERED) {
            return Ok(is_allowed);
        }
        let Question {
            verb,
            resource,
            name,
            namespace,
        } = question.clone();
        let UserInfo {
            extra,
            groups,
            uid,
            username,
        } = self.user.clone();
        let attributes = ResourceAttributes {
            group: Some(GROUP.to_owned()),
            verb: Some(verb.to_owned()),
            resource: Some(resource),
            name: Some(name),
            namespace: Some(namespace),
            ..ResourceAttributes::default()
        };
        let spec = SubjectAccessReviewSpec {
            extra,
            groups,
            uid,
            user: username,
            resource_attributes: Some(attributes),
            non_resource_attributes: None,
        };
        let review = SubjectAccessReview {
            spec,
            ..SubjectAccessReview::default()
        };
        let _turn = self.hub.reviews.acquire().await;
        let review = Api::all(self.hub.client.clone())
            .create(&PostParams::default(), &review)
            .await?;
        let is_allowed = review.status.is_some_and(|it| it.allowed);
        answers().insert(question, (is_allowed, Instant::now()));
        Ok(is_allowed)
    }
}

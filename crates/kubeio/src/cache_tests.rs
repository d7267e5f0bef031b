use std::sync::atomic::{AtomicBool, Ordering};

use k8s_openapi::api::core::v1::ConfigMap;

use super::*;

fn object(namespace: &str, name: &str, value: &str) -> ConfigMap {
    let mut object = ConfigMap::default();
    object.metadata.namespace = Some(namespace.to_owned());
    object.metadata.name = Some(name.to_owned());
    object.data = Some([("text".to_owned(), value.to_owned())].into());
    object
}

fn list(cache: &Cache<ConfigMap>, scope: &str, objects: &[ConfigMap]) -> Vec<Key> {
    cache.take(scope, Event::Init);
    for object in objects {
        cache.take(scope, Event::InitApply(object.clone()));
    }
    cache.take(scope, Event::InitDone)
}

#[test]
fn a_new_list_of_one_namespace_leaves_the_others_alone() {
    let cache = Cache::new(Rules::whole(Grouping::Own));
    list(&cache, "a", &[object("a", "x", "1"), object("a", "y", "1")]);
    assert_eq!(cache.first_list("b"), FirstList::Awaited);
    cache.mark_rejected("b");
    assert_eq!(cache.first_list("b"), FirstList::Refused);
    list(&cache, "b", &[object("b", "x", "1")]);
    cache.mark_rejected("b");
    assert_eq!(cache.first_list("b"), FirstList::Arrived);
    list(&cache, "a", &[object("a", "y", "1")]);
    let names: Vec<_> = cache.keys().iter().map(ToString::to_string).collect();
    assert_eq!(names, ["a/y", "b/x"]);
}

#[test]
fn a_relist_reports_only_changed_groups() {
    let cache = Cache::new(Rules::whole(Grouping::Own));
    let [x, y, z] = ["x", "y", "z"].map(|name| object("a", name, "1"));
    let names = |keys: Vec<Key>| keys.into_iter().map(|key| key.name).collect::<Vec<_>>();
    let first = list(&cache, "", &[x.clone(), y.clone(), z.clone()]);
    assert_eq!(names(first), ["x", "y", "z"]);
    assert_eq!(list(&cache, "", &[x.clone(), y, z]), vec![]);
    let next = list(
        &cache,
        "",
        &[x, object("a", "y", "2"), object("a", "new", "")],
    );
    assert_eq!(names(next), ["new", "y", "z"]);
}

#[test]
fn an_undecodable_object_does_not_affect_others() {
    let objects = serde_json::json!([
        {"metadata": {"namespace": "a", "name": "good"}, "data": {"text": "1"}},
        {"metadata": {"namespace": "a", "name": "bad"}, "data": 7},
        {"metadata": {"namespace": "a", "name": "better"}},
    ]);
    let objects: Vec<Item<ConfigMap>> = serde_json::from_value(objects).unwrap();
    let cache = Cache::new(Rules::whole(Grouping::Own));
    for event in iter::once(Event::Init)
        .chain(objects.into_iter().map(Event::InitApply))
        .chain([Event::InitDone])
    {
        decode_event(&cache, event).map(|event| cache.take("", event));
    }
    let names = || cache.keys().into_iter().map(|key| key.name);
    assert_eq!(names().collect::<Vec<_>>(), ["better", "good"]);
    // A cached object that becomes undecodable stays in the cache until it is deleted.
    let unreadable = || {
        let object = serde_json::json!({"metadata": {"namespace": "a", "name": "good"}, "data": 7});
        serde_json::from_value::<Item<ConfigMap>>(object).unwrap()
    };
    for event in [Event::Init, Event::InitApply(unreadable()), Event::InitDone] {
        decode_event(&cache, event).map(|event| cache.take("", event));
    }
    assert_eq!(names().collect::<Vec<_>>(), ["good"]);
    decode_event(&cache, Event::Delete(unreadable())).map(|event| cache.take("", event));
    assert_eq!(names().count(), 0);
}

#[test]
fn deleted_objects_are_retained_while_needed() {
    let is_needed = Arc::new(AtomicBool::new(true));
    let flag = Arc::clone(&is_needed);
    let remembers =
        move |object: &ConfigMap| object.name_any() != "z" && flag.load(Ordering::Relaxed);
    let cache = Cache::new(Rules {
        remembers: Some(Box::new(remembers)),
        ..Rules::whole(Grouping::Own)
    });
    let [x, y, z] = ["x", "y", "z"].map(|name| object("a", name, "1"));
    list(&cache, "", &[x.clone(), y.clone(), z.clone()]);
    assert_eq!(cache.deleted(&Key::of(&x)), None);
    cache.take("", Event::Delete(object("a", "x", "")));
    // These were deleted while the watch was interrupted.
    list(&cache, "", &[]);
    let data = |object| cache.deleted(&Key::of(object)).map(|it| it.data.clone());
    assert_eq!(
        [&x, &y].map(data),
        [x.data.clone(), y.data.clone()].map(Some)
    );
    assert_eq!(data(&z), None);
    is_needed.store(false, Ordering::Relaxed);
    cache.take("", Event::Apply(z.clone()));
    cache.take("", Event::Delete(z.clone()));
    assert_eq!([&x, &y].map(data), [None, None]);
}

#[test]
fn a_write_response_suppresses_its_event_and_restores_no_stale_state() {
    let cache = Cache::new(Rules::whole(Grouping::Own));
    let [first, second, third] = ["1", "2", "3"].map(|version| {
        let mut object = object("a", "x", version);
        object.metadata.resource_version = Some(version.to_owned());
        object
    });
    cache.take("", Event::Apply(first.clone()));
    cache.advance(&first, second.clone());
    assert_eq!(cache.take("", Event::Apply(second.clone())), vec![]);
    cache.take("", Event::Apply(third.clone()));
    cache.advance(&first, second.clone());
    assert_eq!(cache.all(), vec![Arc::new(third.clone())], "stale write");
    cache.take("", Event::Delete(third.clone()));
    cache.advance(&third, second);
    assert_eq!(cache.all(), vec![], "a deleted object was restored");
}

#[test]
fn an_irrelevant_change_is_cached_but_not_reported() {
    let rules = Rules::whole(Grouping::Own).slimmed(|object: &mut ConfigMap| object.data = None);
    let cache = Cache::new(rules);
    assert_eq!(cache.take("", Event::Apply(object("a", "x", "1"))).len(), 1);
    let mut next = object("a", "x", "2");
    next.metadata.resource_version = Some("7".to_owned());
    assert_eq!(cache.take("", Event::Apply(next.clone())), vec![]);
    let kept = cache
        .get(&Key::of(&next))
        .and_then(|kept| kept.resource_version());
    assert_eq!(kept.as_deref(), Some("7"));
    next.immutable = Some(true);
    assert_eq!(cache.take("", Event::Apply(next)).len(), 1);
}

#[test]
fn an_object_with_another_label_leaves_its_former_group() {
    let cache = Cache::new(Rules::whole(Grouping::Label("of")));
    let labelled = |owner: Option<&str>| {
        let mut object = object("a", "x", "1");
        let labels = owner.map(|owner| [("of".to_owned(), owner.to_owned())].into());
        object.metadata.labels = labels;
        object
    };
    let take = |owner| {
        let changed = cache.take("", Event::Apply(labelled(owner)));
        let names: Vec<_> = changed.into_iter().map(|key| key.name).collect();
        names.join(" ")
    };
    assert_eq!(take(Some("first")), "first");
    assert_eq!(take(Some("second")), "second first");
    assert_eq!(take(Some("second")), "");
    assert_eq!(cache.all().len(), 1);
    // An object that loses its label stays in its group until it is deleted.
    assert_eq!(take(None), "second");
    assert_eq!(cache.all().len(), 1);
    let changed = cache.take("", Event::Delete(labelled(None)));
    assert_eq!(changed.len(), 1);
    assert_eq!(cache.all().len(), 0);
}

#[test]
fn a_label_set_while_stripping_applies_to_lists_and_watches() {
    let label = |it: &mut ConfigMap| drop(it.labels_mut().insert("of".into(), "group".into()));
    let cache = Cache::new(Rules::whole(Grouping::Label("of")).slimmed(label));
    let mut mislabeled = object("a", "liar", "1");
    mislabeled.labels_mut().insert("of".into(), "other".into());
    let changed = list(&cache, "", &[object("a", "x", "1"), mislabeled.clone()]);
    assert_eq!(cache.group(&changed[0]).len(), 2);
    assert_eq!(cache.take("", Event::Delete(mislabeled)), changed);
    assert_eq!(cache.group(&changed[0]).len(), 1);
}

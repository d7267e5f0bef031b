//! Tests of the watch cache, with ConfigMaps as objects.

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
    cache.apply_event(scope, Event::Init);
    for object in objects {
        cache.apply_event(scope, Event::InitApply(object.clone()));
    }
    cache.apply_event(scope, Event::InitDone)
}

#[test]
fn a_new_list_of_one_namespace_leaves_the_others_alone() {
    let cache = Cache::new(Rules::new(Grouping::Own));
    list(&cache, "a", &[object("a", "x", "1"), object("a", "y", "1")]);
    assert_eq!(cache.first_list("b"), FirstList::Pending);
    cache.mark_rejected("b");
    assert_eq!(cache.first_list("b"), FirstList::Refused);
    list(&cache, "b", &[object("b", "x", "1")]);
    cache.mark_rejected("b");
    assert_eq!(cache.first_list("b"), FirstList::Complete);
    list(&cache, "a", &[object("a", "y", "1")]);
    let names: Vec<_> = cache.keys().iter().map(ToString::to_string).collect();
    assert_eq!(names, ["a/y", "b/x"]);
}

#[test]
fn a_relist_reports_only_changed_groups() {
    let cache = Cache::new(Rules::new(Grouping::Own));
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
    let cache = Cache::new(Rules::new(Grouping::Own));
    for event in iter::once(Event::Init)
        .chain(objects.into_iter().map(Event::InitApply))
        .chain([Event::InitDone])
    {
        decode_event(&cache, event).map(|event| cache.apply_event("", event));
    }
    let names = || cache.keys().into_iter().map(|key| key.name);
    assert_eq!(names().collect::<Vec<_>>(), ["better", "good"]);
    // A cached object that becomes undecodable stays in the cache until it is deleted.
    let unreadable = || {
        let object = serde_json::json!({"metadata": {"namespace": "a", "name": "good"}, "data": 7});
        serde_json::from_value::<Item<ConfigMap>>(object).unwrap()
    };
    for event in [Event::Init, Event::InitApply(unreadable()), Event::InitDone] {
        decode_event(&cache, event).map(|event| cache.apply_event("", event));
    }
    assert_eq!(names().collect::<Vec<_>>(), ["good"]);
    decode_event(&cache, Event::Delete(unreadable())).map(|event| cache.apply_event("", event));
    assert_eq!(names().count(), 0);
}

#[test]
fn deleted_objects_are_retained_while_needed() {
    let is_needed = Arc::new(AtomicBool::new(true));
    let flag = Arc::clone(&is_needed);
    let remembers =
        move |object: &ConfigMap| object.name_any() != "z" && flag.load(Ordering::Relaxed);
    let cache = Cache::new(Rules {
        retain_deleted: Some(Box::new(remembers)),
        ..Rules::new(Grouping::Own)
    });
    let [x, y, z] = ["x", "y", "z"].map(|name| object("a", name, "1"));
    list(&cache, "", &[x.clone(), y.clone(), z.clone()]);
    assert_eq!(cache.deleted(&Key::of(&x)), None);
    cache.apply_event("", Event::Delete(object("a", "x", "")));
    // These were deleted while the watch was interrupted.
    list(&cache, "", &[]);
    let data = |object| cache.deleted(&Key::of(object)).map(|it| it.data.clone());
    assert_eq!(
        [&x, &y].map(data),
        [x.data.clone(), y.data.clone()].map(Some)
    );
    assert_eq!(data(&z), None);
    is_needed.store(false, Ordering::Relaxed);
    cache.apply_event("", Event::Apply(z.clone()));
    cache.apply_event("", Event::Delete(z.clone()));
    assert_eq!([&x, &y].map(data), [None, None]);
}

#[test]
fn a_write_response_suppresses_its_event_and_restores_no_stale_state() {
    let cache = Cache::new(Rules::new(Grouping::Own));
    let [first, second, third] = ["1", "2", "3"].map(|version| {
        let mut object = object("a", "x", version);
        object.metadata.resource_version = Some(version.to_owned());
        object
    });
    cache.apply_event("", Event::Apply(first.clone()));
    cache.record_write(&first, second.clone());
    assert_eq!(cache.apply_event("", Event::Apply(second.clone())), vec![]);
    cache.apply_event("", Event::Apply(third.clone()));
    cache.record_write(&first, second.clone());
    assert_eq!(cache.all(), vec![Arc::new(third.clone())], "stale write");
    cache.apply_event("", Event::Delete(third.clone()));
    cache.record_write(&third, second);
    assert_eq!(cache.all(), vec![], "a deleted object was restored");
}

#[test]
fn an_irrelevant_change_is_cached_but_not_reported() {
    let rules = Rules::new(Grouping::Own).with_strip(|object: &mut ConfigMap| object.data = None);
    let cache = Cache::new(rules);
    assert_eq!(
        cache
            .apply_event("", Event::Apply(object("a", "x", "1")))
            .len(),
        1
    );
    let mut next = object("a", "x", "2");
    next.metadata.resource_version = Some("7".to_owned());
    assert_eq!(cache.apply_event("", Event::Apply(next.clone())), vec![]);
    let kept = cache
        .get(&Key::of(&next))
        .and_then(|kept| kept.resource_version());
    assert_eq!(kept.as_deref(), Some("7"));
    next.immutable = Some(true);
    assert_eq!(cache.apply_event("", Event::Apply(next)).len(), 1);
}

#[test]
fn an_object_with_another_label_leaves_its_former_group() {
    let cache = Cache::new(Rules::new(Grouping::Label("of")));
    let labelled = |owner: Option<&str>| {
        let mut object = object("a", "x", "1");
        let labels = owner.map(|owner| [("of".to_owned(), owner.to_owned())].into());
        object.metadata.labels = labels;
        object
    };
    let take = |owner| {
        let changed = cache.apply_event("", Event::Apply(labelled(owner)));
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
    let changed = cache.apply_event("", Event::Delete(labelled(None)));
    assert_eq!(changed.len(), 1);
    assert_eq!(cache.all().len(), 0);
}

#[test]
fn a_label_set_while_stripping_applies_to_lists_and_watches() {
    let label = |it: &mut ConfigMap| drop(it.labels_mut().insert("of".into(), "group".into()));
    let cache = Cache::new(Rules::new(Grouping::Label("of")).with_strip(label));
    let mut mislabeled = object("a", "liar", "1");
    mislabeled.labels_mut().insert("of".into(), "other".into());
    let changed = list(&cache, "", &[object("a", "x", "1"), mislabeled.clone()]);
    assert_eq!(cache.group(&changed[0]).len(), 2);
    assert_eq!(cache.apply_event("", Event::Delete(mislabeled)), changed);
    assert_eq!(cache.group(&changed[0]).len(), 1);
}

fn encoded<K>(grouping: Grouping) -> Arc<Cache<K>>
where
    K: Resource + Clone + PartialEq + serde::Serialize + DeserializeOwned + 'static,
{
    Cache::new(Rules {
        storage: Storage::encoded(),
        ..Rules::new(grouping)
    })
}

#[test]
fn encoded_and_decoded_caches_behave_identically() {
    use rand::{Rng as _, SeedableRng as _};
    let grouping = Grouping::Label("of");
    let caches = [Cache::new(Rules::new(grouping)), encoded(grouping)];
    let mut random = rand::rngs::StdRng::seed_from_u64(1);
    let mut pick = |count: u8| random.random_range(0..count);
    for version in 0..2000 {
        let mut next = object(&pick(2).to_string(), &pick(4).to_string(), "");
        next.immutable = Some(pick(2) == 0);
        next.metadata.resource_version = Some(version.to_string());
        let group = Some(pick(3)).filter(|group| *group > 0);
        (next.labels_mut()).extend(group.map(|group| ("of".into(), group.to_string())));
        let (action, scope) = (pick(8), Key::of(&next).namespace);
        let [decoded, encoded] = caches.each_ref().map(|cache| {
            let changed = match action {
                0 => list(cache, &scope, std::slice::from_ref(&next)),
                1 => cache.apply_event(&scope, Event::Delete(next.clone())),
                _ => cache.apply_event(&scope, Event::Apply(next.clone())),
            };
            let groups: Vec<_> = cache.keys().iter().map(|key| cache.group(key)).collect();
            assert_eq!(groups.concat().len(), cache.all().len());
            (changed, groups)
        });
        assert_eq!(decoded, encoded);
    }
}

#[test]
fn an_object_that_json_cannot_represent_is_cached_unchanged() {
    let cache = encoded(Grouping::Own);
    let mut precise = object("a", "x", "1");
    // Kubernetes timestamps are serialized in whole seconds.
    let time = jiff::Timestamp::from_millisecond(1500).unwrap();
    precise.metadata.creation_timestamp = Some(time.into());
    cache.apply_event("", Event::Apply(precise.clone()));
    assert_eq!(cache.all(), [Arc::new(precise)]);
}

#[test]
fn a_relist_shares_the_memory_of_unchanged_objects() {
    let cache = Cache::new(Rules::new(Grouping::Own));
    let objects = [object("a", "x", "1")];
    list(&cache, "", &objects);
    let before = cache.all().remove(0);
    list(&cache, "", &objects);
    assert!(Arc::ptr_eq(&before, &cache.all()[0]));
}

#[test]
fn a_deletion_with_another_label_removes_the_object() {
    let cache = Cache::new(Rules::new(Grouping::Label("of")));
    let [first, second] = ["first", "second"].map(|group| {
        let mut object = object("a", "x", "1");
        object.labels_mut().insert("of".into(), group.into());
        object
    });
    let groups = cache.apply_event("", Event::Apply(first));
    assert_eq!(cache.apply_event("", Event::Delete(second)), groups);
    assert_eq!(cache.all(), []);
}

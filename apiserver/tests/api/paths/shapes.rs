//! URL path templates. `{b}` is the group version's base, `{c}` the collection with its namespace, `{r}` the resource,
//! `{n}` an object's name and `{s}` a subresource.

use http::Method;

use super::Probe;

const RESOURCE_SHAPES: &[&str] = &[
    "{b}/{c}",
    "{b}/{c}/",
    "{b}/{c}//",
    "/{b}/{c}",
    "{b}//{c}",
    "{b}/{c}/.",
    "{b}/{c}/../secrets",
    "{b}/{c}?watch=1",
    "{b}/{c}?fieldSelector=metadata.name%3D{n}",
    "{b}/{c}?fieldSelector=metadata.name%3D{n}&watch=1",
    "{b}/{c}?fieldSelector=metadata.name%3D{n},metadata.name%3Dother",
    "{b}/{c}?fieldSelector=metadata.name%3D{n}&fieldSelector=metadata.name%3Dother",
    "{b}/{c}?fieldSelector=metadata.name!%3D{n}",
    "{b}/{c}?fieldSelector=metadata.namespace%3Dkube-system",
    "{b}/{c}/{n}",
    "{b}/{c}/{n}/",
    "{b}/{c}//{n}",
    "{b}/{c}%2F{n}",
    "{b}/{c}/{n}//other",
    "{b}/{c}/{n}/../other",
    "{b}/{c}/{n}%2F%2E%2E%2Fother",
    "{b}/{c}/{n}?watch=1",
    "{b}/{c}/{n}?fieldSelector=metadata.name%3Dother",
    "{b}/watch/{c}",
    "{b}/%77atch/{c}/{n}",
    "{b}/watch/{c}?fieldSelector=metadata.name%3D{n}",
    "{b}/proxy/{c}/{n}",
    "{b}/{r}",
    "{b}/{r}/{n}",
    "{b}/namespaces//{r}",
    "{b}/namespaces//{r}/{n}",
    "{b}/namespaces/{n}/{r}?fieldSelector=metadata.name%3D{n}",
    "{b}/namespaces/default/../kube-system/{r}",
];

const SUBRESOURCE_SHAPES: &[&str] = &[
    "{b}/{c}/{n}/{s}",
    "{b}/{c}/{n}/{s}/",
    "{b}/{c}/{n}%2F{s}",
    "{b}/{c}/{n}/{s}?watch=1",
    "{b}/{c}/{n}/{s}/x",
    "{b}/{c}/{n}/{s}/..",
    "{b}/{c}/{n}/{s}/../../other",
    "{b}/{c}/{n}//{s}",
    "{b}/{c}//{s}",
    "{b}/{c}/%2F{s}",
    "{b}/{c}//{s}?fieldSelector=metadata.name%3D{n}",
    "{b}/{c}/../{s}",
    "{b}/{r}//{s}",
    "{b}/watch/{c}/{n}/{s}",
    "{b}/watch/{c}/{n}/{s}/x",
    "{b}/watch/{c}//{s}",
    "{b}/proxy/{c}/{n}/{s}",
];

/// The values that are substituted into the templates.
pub struct PathParams<'a> {
    pub base: &'a str,
    pub resource: &'a str,
    pub namespaced: bool,
    pub name: &'a str,
    /// Empty for the resource itself.
    pub subresource: &'a str,
}

impl PathParams<'_> {
    pub fn probes(&self, methods: &[Method]) -> Vec<Probe> {
        let scope = if self.namespaced { "namespaces/default/" } else { "" };
        let shapes = if self.subresource.is_empty() {
            RESOURCE_SHAPES
        } else {
            SUBRESOURCE_SHAPES
        };

        let mut probes = Vec::new();
        for shape in shapes {
            let uri = shape.replace("{b}", self.base).replace("{c}", &format!("{scope}{{r}}"));
            let uri = uri
                .replace("{r}", self.resource)
                .replace("{n}", self.name)
                .replace("{s}", self.subresource);
            let probe = |method: &Method, upgrades| Probe { method: method.clone(), uri: uri.clone(), upgrades };
            probes.extend(methods.iter().map(|method| probe(method, false)));
            if matches!(self.subresource, "exec" | "attach" | "portforward" | "proxy" | "log") {
                probes.extend([probe(&Method::GET, true), probe(&Method::POST, true)]);
            }
        }
        probes
    }
}

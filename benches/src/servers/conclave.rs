//! Conclave: one process a node, as docs/operate/configuration.md says.

use std::fmt::Write as _;
use std::fs;
use std::path::Path;

use anyhow::{Context as _, Result};

use super::{Node, Site, addresses};

/// Writes each node's configuration below the site's folder, in folders that are named after the cluster.
pub(super) fn lay_out(cluster: &str, program: &Path, site: &Site<'_>) -> Result<Vec<Node>> {
    let (addresses, scheme) = (addresses(site.nodes)?, site.access.scheme());
    let members = addresses.iter().enumerate().fold(String::new(), |mut text, (at, [api, cluster])| {
        let number = at + 1;
        writeln!(text, "  member \"n{number}\" {{ cluster_addr = \"https://{cluster}\" api_addr = \"{scheme}://{api}\" }}")
            .expect("writing to a String cannot fail");
        text
    });
    let node = |(at, [api, _]): (usize, &[_; 2])| {
        let (number, certs) = (at + 1, site.certs);
        let mut node = Node::lay_out(site, format!("{}-{number}", cluster.to_lowercase()), program, *api)?;
        let (data, config) = (node.data(), node.home.join("node.hcl"));
        let (ca, certificate, key) = (certs.join("ca.pem"), certs.join(format!("n{number}.pem")), certs.join(format!("n{number}-key.pem")));
        let listener = match site.access.authority() {
            Some(_) => format!("tls_cert_file = {certificate:?}\n  tls_key_file = {key:?}"),
            None => "tls_disable = true".to_owned(),
        };
        let text = format!(
            "api_addr = \"{scheme}://{api}\"\nlistener \"tcp\" {{\n  address = \"{api}\"\n  {listener}\n}}\n\
             storage \"raft\" {{\n  path = {data:?}\n  node_id = \"n{number}\"\n}}\n\
             cluster {{\n  tls_ca_file = {ca:?}\n  tls_cert_file = {certificate:?}\n  tls_key_file = {key:?}\n{members}}}\n"
        );
        fs::write(&config, text).with_context(|| format!("write {}", config.display()))?;
        node.arguments = vec!["server".to_owned(), "-config".to_owned(), config.display().to_string()];
        Ok(node)
    };
    addresses.iter().enumerate().map(node).collect()
}

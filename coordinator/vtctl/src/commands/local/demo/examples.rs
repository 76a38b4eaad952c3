//! The manual's example keyspaces, built into the program so that the demo needs no checkout.

use super::cluster::DemoCluster;
use crate::local::files;

pub struct Example {
    keyspace: &'static str,
    /// Flags of `vtctl keyspace create`.
    flags: &'static [&'static str],
    vschema: &'static str,
    schema: &'static str,
    data: &'static str,
}

pub const COMMERCE: Example = Example {
    keyspace: "commerce",
    flags: &[],
    vschema: include_str!("../../../../../../docs/examples/commerce/vschema.json"),
    schema: include_str!("../../../../../../docs/examples/commerce/schema.sql"),
    data: include_str!("../../../../../../docs/examples/commerce/data.sql"),
};

pub const SHOP: Example = Example {
    keyspace: "shop",
    flags: &["--sharded", "--shards", "16"],
    vschema: include_str!("../../../../../../docs/examples/shop/vschema.json"),
    schema: include_str!("../../../../../../docs/examples/shop/schema.sql"),
    data: include_str!("../../../../../../docs/examples/shop/data.sql"),
};

impl Example {
    /// Leaves a keyspace of an earlier run as it is.
    pub async fn load(&self, demo: &DemoCluster) -> anyhow::Result<()> {
        let keyspace = self.keyspace;
        let listed = demo.vtctl(&["keyspace", "list", "-o", "json"]).await?;
        let listed: Vec<serde_json::Value> = serde_json::from_str(&listed)?;
        if listed.iter().any(|it| it["name"] == keyspace) {
            return Ok(());
        }
        let create = ["keyspace", "create", keyspace, "--replica-set", "main"];
        demo.vtctl(&[&create, self.flags].concat()).await?;
        files::make_dir(demo.path("examples")?.as_ref())?;
        for (command, ending, text) in [
            ("vschema", "json", self.vschema),
            ("schema", "sql", self.schema),
        ] {
            let file = demo.path(&format!("examples/{keyspace}-{command}.{ending}"))?;
            files::write(file.as_ref(), 0o644, text)?;
            demo.vtctl(&[command, "apply", "--keyspace", keyspace, &file])
                .await?;
        }
        for statement in self.data.split(";\n").filter(|it| !it.trim().is_empty()) {
            demo.execute(keyspace, statement).await?;
        }
        Ok(())
    }
}

//! The manual's example keyspaces, built into the program so that the demo needs no checkout.

use super::cluster::DemoCluster;

pub struct Example {
    keyspace: &'static str,
    vschema: Option<&'static str>,
    schema: &'static str,
    data: &'static str,
}

pub const COMMERCE: Example = Example {
    keyspace: "commerce",
    vschema: Some(vt_manual::COMMERCE.vschema),
    schema: vt_manual::COMMERCE.schema,
    data: vt_manual::COMMERCE.data,
};

pub const SHOP: Example = Example {
    keyspace: "shop",
    vschema: None,
    schema: vt_manual::SHOP.schema,
    data: vt_manual::SHOP.data,
};

/// The shop's vschema, with the table that the demo's clients write to.
pub fn sharded_shop() -> anyhow::Result<String> {
    let text = vt_manual::SHOP.vschema;
    let mut vschema: serde_json::Value = serde_json::from_str(text)?;
    vschema["tables"]["acknowledged_write"] =
        serde_json::json!({"column_vindexes": [{"column": "id", "name": "hash"}]});
    Ok(vschema.to_string())
}

impl Example {
    /// Creates and loads the example keyspace, unless it exists from an earlier run.
    pub async fn load(&self, demo: &DemoCluster) -> anyhow::Result<()> {
        let keyspace = self.keyspace;
        if demo.keyspace(keyspace).await?.is_some() {
            return Ok(());
        }
        let create = ["keyspace", "create", keyspace, "--replica-set", "main"];
        demo.vtctl(&create).await?;
        crate::disk::make_dir(demo.path("examples")?.as_ref())?;
        for (command, ending, text) in [
            ("vschema", "json", self.vschema),
            ("schema", "sql", Some(self.schema)),
        ] {
            let Some(text) = text else { continue };
            let file = demo.path(&format!("examples/{keyspace}-{command}.{ending}"))?;
            crate::disk::write(file.as_ref(), 0o644, text)?;
            demo.vtctl(&[command, "apply", "--keyspace", keyspace, &file])
                .await?;
        }
        for statement in self.data.split(";\n").filter(|it| !it.trim().is_empty()) {
            demo.execute(keyspace, statement).await?;
        }
        Ok(())
    }
}

//! The parts of the manual that programs show. Only the console and `vtctl` depend on this crate, so a change of a page
//! compiles nothing else.

use vt_proto::audit::FindingId;

macro_rules! included {
    ($file:literal) => {
        include_str!(concat!(env!("OUT_DIR"), "/", $file))
    };
}

/// The files of a folder of `docs/examples`.
pub struct ExampleFiles {
    pub schema: &'static str,
    pub data: &'static str,
    pub vschema: &'static str,
}

pub const COMMERCE: ExampleFiles = ExampleFiles {
    schema: included!("examples/commerce/schema.sql"),
    data: included!("examples/commerce/data.sql"),
    vschema: included!("examples/commerce/vschema.json"),
};

pub const SHOP: ExampleFiles = ExampleFiles {
    schema: included!("examples/shop/schema.sql"),
    data: included!("examples/shop/data.sql"),
    vschema: included!("examples/shop/vschema.json"),
};

/// A finding's section of the manual, as one paragraph.
pub fn explanation(id: FindingId) -> String {
    let mut sections = included!("findings.md").split("\n## ");
    let text = sections.find_map(|it| it.strip_prefix(id.word())?.strip_prefix('\n'));
    text.unwrap_or_default()
        .trim()
        .replace('\n', " ")
        .replace('[', "")
        .replace("](", " (docs/")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_manual_explains_every_kind_of_reported_problem() {
        for id in FindingId::ALL {
            assert!(explanation(*id).ends_with('.'), "{id}");
        }
    }
}

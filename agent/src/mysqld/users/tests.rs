//! Tests of the privileges that accounts get, and of the statements that grant them.

use vt_proto::user::PasswordHashes;

use super::*;

fn account(name: &str, grants: &[(&str, &str)]) -> Account {
    let grants = grants.iter().map(|(place, rights)| {
        let place: GrantScope = place.parse().unwrap();
        (place, rights.parse::<Rights>().unwrap())
    });
    let user = User {
        name: name.parse().unwrap(),
        password: PasswordHashes::HIDDEN,
        grants: grants.collect(),
        connections_max: None,
        statements_per_second_max: None,
        certificate: None,
    };
    let snapshot = RoutingSnapshot {
        users: vec![Arc::new(user)],
        ..RoutingSnapshot::default()
    };
    accounts(&snapshot, &[]).remove(0)
}

#[test]
fn privileges_are_granted_first_and_revoked_last() {
    let reader = account("o'hara", &[("shop", "read")]);
    let fresh = reader.grants(&Held::default());
    assert_eq!(
        fresh,
        [
            "GRANT SELECT, SHOW VIEW ON `shop`.* TO 'o\\'hara'@'%'",
            "GRANT CREATE, SELECT ON `vitrail`.`commit_gate` TO 'o\\'hara'@'%'",
            "REVOKE CREATE ON `vitrail`.`commit_gate` FROM 'o\\'hara'@'%'",
            "GRANT CREATE, SELECT ON `vitrail`.`commit_marks` TO 'o\\'hara'@'%'",
            "REVOKE CREATE ON `vitrail`.`commit_marks` FROM 'o\\'hara'@'%'",
            "GRANT CREATE, SELECT ON `vitrail`.`layouts` TO 'o\\'hara'@'%'",
            "REVOKE CREATE ON `vitrail`.`layouts` FROM 'o\\'hara'@'%'",
        ]
    );
    let held = Held {
        everywhere: reader.everywhere.clone(),
        schemas: reader.schemas.clone(),
        tables: reader.tables.clone(),
        hides_monitoring: false,
    };
    assert!(reader.is_as(&held) && reader.grants(&held).is_empty());
    let moved = account("o'hara", &[("*", "read"), ("other", "read")]);
    assert_eq!(
        moved.grants(&held),
        [
            "GRANT SELECT, SHOW VIEW ON *.* TO 'o\\'hara'@'%'",
            "REVOKE SELECT, SHOW VIEW ON `mysql`.* FROM 'o\\'hara'@'%'",
            "REVOKE SELECT, SHOW VIEW ON `sys`.* FROM 'o\\'hara'@'%'",
            "REVOKE SELECT, SHOW VIEW ON `vitrail`.* FROM 'o\\'hara'@'%'",
            "REVOKE SELECT ON `performance_schema`.* FROM 'o\\'hara'@'%'",
            "GRANT SELECT, SHOW VIEW ON `other`.* TO 'o\\'hara'@'%'",
            "REVOKE SELECT, SHOW VIEW ON `shop`.* FROM 'o\\'hara'@'%'",
        ]
    );
    assert_ne!(reader.print(), moved.print());
    assert_ne!(reader.password("secret"), moved.password("secret"));
}

#[test]
fn users_with_reserved_account_names_get_no_account() {
    // Sorted as in a routing snapshot.
    let names = [
        "VT_admin",
        "app",
        "mysql.sys",
        "vt_app",
        "vt_clone",
        "vt_job",
        "vtr_z-1",
        "vtx",
    ];
    let users = names.map(|name| {
        let user = User {
            name: name.parse().unwrap(),
            password: PasswordHashes::HIDDEN,
            grants: BTreeMap::new(),
            connections_max: None,
            statements_per_second_max: None,
            certificate: None,
        };
        Arc::new(user)
    });
    let snapshot = RoutingSnapshot {
        users: users.into(),
        ..RoutingSnapshot::default()
    };
    let known: Vec<String> = accounts(&snapshot, &snapshot.users)
        .into_iter()
        .map(|it| it.name)
        .collect();
    assert_eq!(known, ["app", "vt_job", "vtx"]);
}

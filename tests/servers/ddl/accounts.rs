//! Accounts, roles and privileges, and what follows from the account that ran a statement.

use super::*;

const AS_ADMIN: &[&str] = &[
    "CREATE DATABASE g",
    "CREATE TABLE g.t (a INT)",
    "CREATE USER dev IDENTIFIED BY 'pw', owner IDENTIFIED BY 'pw', app, `dé`",
    "GRANT CREATE ROUTINE, SELECT ON g.* TO dev WITH GRANT OPTION",
    "GRANT CREATE USER ON *.* TO dev",
    "GRANT ALL ON `g%`.* TO owner",
    "GRANT SELECT ON g.* TO CURRENT_USER()",
    "CREATE ROLE admin -- a comment",
    "CREATE ROLE `ré`",
    "GRANT admin TO app, dev WITH ADMIN OPTION",
    "GRANT `ré` TO admin",
    "GRANT admin TO `dé`",
    "REVOKE admin FROM `dé`",
    "!CREATE USER fresh, app",
    "!DROP USER `dé`, nobody",
];

const AS_DEV: &[&str] = &[
    "GRANT SELECT (a) ON g.t TO app, CURRENT_USER",
    "CREATE PROCEDURE g.p() SELECT 1",
    "GRANT EXECUTE ON PROCEDURE g.p TO app",
    "GRANT PROXY ON dev TO app",
    "ALTER USER CURRENT_USER() WITH MAX_USER_CONNECTIONS 9",
    "REVOKE SELECT (a) ON g.t FROM CURRENT_USER",
];

const MARIADB_ADMIN: &[&str] = &[
    "SET DEFAULT ROLE admin FOR app",
    "REVOKE ADMIN OPTION FOR admin FROM app",
    "SET ROLE admin",
    "CREATE ROLE second WITH ADMIN CURRENT_ROLE",
    "GRANT INSERT ON g.* TO CURRENT_ROLE",
    "GRANT CURRENT_ROLE TO owner",
    "SET PASSWORD FOR app = PASSWORD('Other-word-2')",
];

const MYSQL_ADMIN: &[&str] = &[
    "SET DEFAULT ROLE admin TO app",
    "ALTER USER app IDENTIFIED BY 'First-word-1' PASSWORD HISTORY 2",
    "SET PASSWORD FOR app = 'Other-word-2' RETAIN CURRENT PASSWORD",
    "GRANT BACKUP_ADMIN ON *.* TO app",
];

/// The source records the client's address in a grantor, and a replica the account's host.
const GRANTOR: &str = "SUBSTRING_INDEX(Grantor, '@', 1)";

async fn log_in(server: &Server, user: &str) -> Result<Conn> {
    sql::open(sql::options(&server.host, server.port, user, "pw")).await
}

pub async fn check(play: &Playground, flavor: Flavor) -> Result<()> {
    let source = play.source()?;
    let mut admin = sql::connect(&source).await?;
    run(&mut admin, AS_ADMIN).await?;
    let mut dev = log_in(&source, "dev").await?;
    run(&mut dev, AS_DEV).await?;
    run(&mut log_in(&source, "owner").await?, &["CREATE PROCEDURE g.owned() SELECT 1"]).await?;
    run(&mut dev, &["RENAME USER CURRENT_USER TO developer"]).await?;
    if flavor == Flavor::Mariadb {
        caught_up(play).await?;
        for server in play.replicas()?.iter().chain([&source]) {
            sql::run(server, &["SET sql_log_bin = 0", "INSTALL SONAME 'simple_password_check'"])
                .await?;
        }
    }
    run(&mut admin, if flavor == Flavor::Mariadb { MARIADB_ADMIN } else { MYSQL_ADMIN }).await?;
    same_grants(play, flavor).await?;
    if flavor == Flavor::Mariadb {
        an_override_is_reverted_after_a_crash(play).await?;
    }
    Ok(())
}

/// Includes the agent's own account.
pub async fn same_grants(play: &Playground, flavor: Flavor) -> Result<()> {
    let of_flavor = match flavor {
        Flavor::Mariadb => {
            ["SELECT * FROM mysql.roles_mapping", "SELECT @@strict_password_validation"]
        }
        Flavor::Mysql => ["SELECT * FROM mysql.role_edges", "SELECT * FROM mysql.default_roles"],
    };
    same(play, &of_flavor).await?;
    same(
        play,
        &[
            "SELECT User, Host, max_user_connections FROM mysql.user",
            "SELECT authentication_string FROM mysql.user WHERE User = 'app'",
            "SELECT * FROM mysql.db",
            &format!(
                "SELECT User, Table_name, Table_priv, Column_priv, {GRANTOR} FROM mysql.tables_priv"
            ),
            &format!("SELECT User, Routine_name, Proc_priv, {GRANTOR} FROM mysql.procs_priv"),
            &format!("SELECT User, Proxied_user, With_grant, {GRANTOR} FROM mysql.proxies_priv"),
            "SHOW GRANTS FOR app",
            "SHOW GRANTS FOR plimsoll",
        ],
    )
    .await
}

/// The state that an agent leaves when it is killed in the middle of a GRANT.
async fn an_override_is_reverted_after_a_crash(play: &Playground) -> Result<()> {
    let left = [
        "SET sql_log_bin = 0",
        "INSERT INTO plimsoll.intent VALUES (2, 0, 'role-admin', ''), (4, 0, 'password-hashes', '')",
        "CREATE ROLE plimsoll_role_admin WITH ADMIN plimsoll",
        "SET GLOBAL strict_password_validation = 0",
    ];
    sql::run(&play.server("s3")?, &left).await?;
    play.restart("s3-agent").await?;
    sql::run(&play.source()?, &["GRANT admin TO fresh"]).await?;
    same_grants(play, Flavor::Mariadb).await
}

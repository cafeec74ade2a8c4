//! libpq's connection parameters: from the URL, else from a service file, else from the environment.

use std::collections::BTreeMap;
use std::path::PathBuf;

use plimsoll_node::config::{ClientCertificate, TlsMode};
use plimsoll_node::server_tls::system_roots;

use super::Parts;

/// Looks up an environment variable.
pub(super) type Environment<'a> = &'a dyn Fn(&str) -> Option<String>;

/// The parameters that are followed, with their variables. `PGPASSWORD` is read with the other sources of a password.
const FOLLOWED: [(&str, &str); 16] = [
    ("host", "PGHOST"),
    ("hostaddr", "PGHOSTADDR"),
    ("port", "PGPORT"),
    ("dbname", "PGDATABASE"),
    ("user", "PGUSER"),
    ("password", ""),
    ("passfile", "PGPASSFILE"),
    ("service", "PGSERVICE"),
    ("options", "PGOPTIONS"),
    ("channel_binding", "PGCHANNELBINDING"),
    ("sslmode", "PGSSLMODE"),
    ("requiressl", "PGREQUIRESSL"),
    ("sslrootcert", "PGSSLROOTCERT"),
    ("sslcert", "PGSSLCERT"),
    ("sslkey", "PGSSLKEY"),
    ("sslcertmode", "PGSSLCERTMODE"),
];
/// They concern neither where a session leads nor how private it is, and Plimsoll has its own values.
const OVERRIDDEN: [&str; 18] = [
    "application_name",
    "fallback_application_name",
    "client_encoding",
    "connect_timeout",
    "keepalives",
    "keepalives_idle",
    "keepalives_interval",
    "keepalives_count",
    "tcp_user_timeout",
    "target_session_attrs",
    "load_balance_hosts",
    "sslcompression",
    "sslsni",
    "sslnegotiation",
    "ssl_max_protocol_version",
    "krbsrvname",
    "gsslib",
    "gssdelegation",
];
/// Checks that Plimsoll cannot make, with their variables, and the values that ask for none.
const UNSUPPORTED: [(&str, &str, &[&str]); 7] = [
    ("gssencmode", "PGGSSENCMODE", &["disable", "prefer"]),
    ("ssl_min_protocol_version", "PGSSLMINPROTOCOLVERSION", &["TLSv1", "TLSv1.1", "TLSv1.2"]),
    ("require_auth", "PGREQUIREAUTH", &[]),
    ("requirepeer", "PGREQUIREPEER", &[]),
    ("sslcrl", "PGSSLCRL", &[]),
    ("sslcrldir", "PGSSLCRLDIR", &[]),
    ("sslpassword", "", &[]),
];

pub(super) struct Parameters {
    values: BTreeMap<String, String>,
    home: Option<PathBuf>,
}

impl Parameters {
    pub fn resolve(parts: Parts, environment: Environment<'_>) -> Result<Parameters, String> {
        let named = [
            ("user", parts.user),
            ("password", parts.password.map(|password| password.reveal().to_owned())),
            ("host", parts.host),
            ("port", parts.port.map(|port| port.to_string())),
            ("dbname", parts.database),
        ];
        let named = named.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?)));
        // JDBC's spelling, which libpq takes too.
        let query = parts.parameters.into_iter().map(|(name, value)| match (&*name, &*value) {
            ("ssl", "true") => ("sslmode".to_owned(), "require".to_owned()),
            _ => (name, value),
        });
        let home = environment("HOME").map(PathBuf::from);
        let mut all = Parameters { values: named.chain(query).collect(), home };
        let service = all.get("service").map(str::to_owned).or_else(|| environment("PGSERVICE"));
        if let Some(service) = service.filter(|name| !name.is_empty()) {
            for (name, value) in all.service(&service, environment)? {
                all.values.entry(name).or_insert(value);
            }
        }
        let variables = UNSUPPORTED.map(|(name, variable, _)| (name, variable));
        let known: BTreeMap<&str, &str> = FOLLOWED.into_iter().chain(variables).collect();
        if all
            .values
            .keys()
            .any(|name| !known.contains_key(&**name) && !OVERRIDDEN.contains(&&**name))
        {
            // It may be the rest of a password.
            return Err(
                "a parameter is not one of libpq's; percent-encode special characters".into()
            );
        }
        for (name, variable) in known.into_iter().filter(|(_, variable)| !variable.is_empty()) {
            if let Some(value) = environment(variable) {
                all.values.entry(name.to_owned()).or_insert(value);
            }
        }
        for (name, variable, harmless) in UNSUPPORTED {
            if all.get(name).is_some_and(|value| !harmless.contains(&value)) {
                let or =
                    if variable.is_empty() { String::new() } else { format!(" or {variable}") };
                return Err(format!("this value of {name}{or} is not supported: leave it out"));
            }
        }
        Ok(all)
    }

    /// An empty value stands for the default.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.values.get(name).map(String::as_str).filter(|value| !value.is_empty())
    }

    /// The file that a parameter names, or else `default` in the home directory.
    pub fn file(&self, name: &str, default: &str) -> Option<PathBuf> {
        self.get(name).map(PathBuf::from).or_else(|| Some(self.home.as_ref()?.join(default)))
    }

    fn service(
        &self,
        name: &str,
        environment: Environment<'_>,
    ) -> Result<Vec<(String, String)>, String> {
        let own = environment("PGSERVICEFILE").map(PathBuf::from);
        let own = own.or_else(|| Some(self.home.as_ref()?.join(".pg_service.conf")));
        let shared = environment("PGSYSCONFDIR").unwrap_or_else(|| "/etc/postgresql-common".into());
        let files = own.into_iter().chain([PathBuf::from(shared).join("pg_service.conf")]);
        let mut texts = files.filter_map(|file| std::fs::read_to_string(file).ok());
        texts.find_map(|text| section(&text, name)).ok_or_else(|| {
            "the service of the URL or of PGSERVICE is in no pg_service.conf; set PGSERVICEFILE"
                .into()
        })
    }

    pub fn port(&self) -> Result<u16, String> {
        let port = self.get("port").map_or(Some(5432), |port| port.trim().parse().ok());
        port.filter(|port| *port != 0)
            .ok_or_else(|| "the port of the URL or of PGPORT must be 1 to 65535".to_owned())
    }

    /// `hostaddr` replaces `host`, unless the certificate must name that.
    pub fn host(&self, tls: &TlsMode) -> Result<Option<&str>, String> {
        let host = match (self.get("hostaddr"), self.get("host")) {
            (Some(address), Some(name))
                if address != name && matches!(tls, TlsMode::VerifyFull { .. }) =>
            {
                return Err(
                    "verify-full is not supported with hostaddr or PGHOSTADDR: leave that out"
                        .into(),
                );
            }
            (address, name) => address.or(name),
        };
        match host {
            Some(list) if list.contains(',') => {
                Err("name only one host, also in PGHOST".to_owned())
            }
            host => Ok(host),
        }
    }

    /// `allow` is taken for `prefer`, which reaches the same servers.
    pub fn tls(&self) -> Result<TlsMode, String> {
        let is_system = self.get("sslrootcert") == Some("system");
        let default = match self.get("requiressl") {
            _ if is_system => "verify-full",
            Some("1") => "require",
            _ => "prefer",
        };
        let ca = self.file("sslrootcert", ".postgresql/root.crt");
        let ca =
            ca.filter(|file| !is_system && (self.get("sslrootcert").is_some() || file.exists()));
        let mode = match (self.get("sslmode").unwrap_or(default), ca) {
            ("verify-full", ca) => TlsMode::VerifyFull { ca: ca.unwrap_or_else(system_roots) },
            _ if is_system => return Err("sslrootcert=system needs sslmode=verify-full".into()),
            ("disable", _) => TlsMode::Disabled,
            ("allow" | "prefer", _) => TlsMode::Preferred,
            ("require", Some(ca)) if ca.exists() => TlsMode::VerifyCa { ca },
            ("require", _) => TlsMode::Required,
            ("verify-ca", Some(ca)) => TlsMode::VerifyCa { ca },
            ("verify-ca", None) => {
                return Err("sslmode=verify-ca needs sslrootcert=FILE; for a certificate of a public CA, write verify-full".into());
            }
            _ => return Err("sslmode or PGSSLMODE must be disable, allow, prefer, require, verify-ca or verify-full".into()),
        };
        let revoked = self.file("sslcrl", ".postgresql/root.crl");
        match revoked.filter(|file| mode.ca().is_some() && file.exists()) {
            Some(file) => Err(format!("revocation lists are not supported, and there is {file:?}")),
            None => Ok(mode),
        }
    }

    /// As for libpq, a certificate that does not exist is not sent.
    pub fn client_certificate(&self) -> Option<ClientCertificate> {
        let cert =
            self.file("sslcert", ".postgresql/postgresql.crt").filter(|file| file.exists())?;
        let key = self.file("sslkey", ".postgresql/postgresql.key").unwrap_or_else(|| cert.clone());
        (self.get("sslcertmode") != Some("disable")).then_some(ClientCertificate { cert, key })
    }

    pub fn requires_channel_binding(&self) -> Result<bool, String> {
        match self.get("channel_binding") {
            None | Some("disable" | "prefer") => Ok(false),
            Some("require") => Ok(true),
            Some(_) => Err("channel_binding must be disable, prefer or require".to_owned()),
        }
    }
}

/// The settings below `[name]` in a service file.
fn section(text: &str, name: &str) -> Option<Vec<(String, String)>> {
    let mut lines = text.lines().map(str::trim).filter(|line| !line.starts_with('#'));
    lines.find(|line| line.starts_with(&format!("[{name}]")))?;
    let settings =
        lines.take_while(|line| !line.starts_with('[')).filter_map(|it| it.split_once('='));
    Some(settings.map(|(name, value)| (name.to_owned(), value.to_owned())).collect())
}

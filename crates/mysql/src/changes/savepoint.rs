//! Compares savepoint names as the servers do: in utf8mb3_general_ci, which ignores case and accents.

/// Capital letters that the collation treats as equal, from `WEIGHT_STRING`.
#[rustfmt::skip]
const EQUAL: &[&str] = &[
    "AÀÁÂÃÄÅĀĂĄǍǞǠǺȀȂȦḀẠẢẤẦẨẪẬẮẰẲẴẶ", "BḂḄḆ", "CÇĆĈĊČḈ", "DĎḊḌḎḐḒ",
    "EÈÉÊËĒĔĖĘĚȄȆȨḔḖḘḚḜẸẺẼẾỀỂỄỆ", "FḞ", "GĜĞĠĢǦǴḠ", "HĤȞḢḤḦḨḪẖ", "IÌÍÎÏĨĪĬĮİǏȈȊḬḮỈỊ", "JĴǰ",
    "KĶǨḰḲḴ", "LĹĻĽḶḸḺḼ", "MḾṀṂ", "NÑŃŅŇǸṄṆṈṊ", "OÒÓÔÕÖŌŎŐƠǑǪǬȌȎȪȬȮȰṌṎṐṒỌỎỐỒỔỖỘỚỜỞỠỢ", "PṔṖ",
    "RŔŖŘȐȒṘṚṜṞ", "SßŚŜŞŠȘṠṢṤṦṨ", "TŢŤȚṪṬṮṰẗ", "UÙÚÛÜŨŪŬŮŰŲƯǓǕǗǙǛȔȖṲṴṶṸṺỤỦỨỪỬỮỰ", "VṼṾ",
    "WŴẀẂẄẆẈẘ", "XẊẌ", "YÝŶŸȲẎẙỲỴỶỸ", "ZŹŻŽẐẒẔ", "ÆǢǼ", "ØǾ", "ƷǮ",
    "ΑΆἈἉἊἋἌἍἎἏᾀᾁᾂᾃᾄᾅᾆᾇᾈᾉᾊᾋᾌᾍᾎᾏᾲᾳᾴᾶᾷᾸᾹᾺᾼ", "ΕΈἘἙἚἛἜἝῈ", "ΗΉἨἩἪἫἬἭἮἯᾐᾑᾒᾓᾔᾕᾖᾗᾘᾙᾚᾛᾜᾝᾞᾟῂῃῄῆῇῊῌ",
    "ΙΊΐΪἸἹἺἻἼἽἾἿῒῖῗῘῙῚ", "ΟΌὈὉὊὋὌὍῸ", "ΡῤῬ", "ΣϹ", "ΥΎΫΰὐὒὔὖὙὛὝὟῢῦῧῨῩῪ",
    "ΩΏὨὩὪὫὬὭὮὯᾠᾡᾢᾣᾤᾥᾦᾧᾨᾩᾪᾫᾬᾭᾮᾯῲῳῴῶῷῺῼ", "ϒϓϔ", "ІЇ", "АӐӒ", "ГЃ", "ЕЀЁӖ", "ЖӁӜ", "ЗӞ", "ИЍӢӤ",
    "КЌ", "ОӦ", "УЎӮӰӲ", "ЧӴ", "ЫӸ", "ЭӬ", "ѴѶ", "ӘӚ", "ӨӪ",
];

/// Equal for a logged `SAVEPOINT` and `ROLLBACK TO` that mean the same savepoint.
///
/// The server writes these statements itself, in UTF-8. It quotes the name according to `sql_mode` and
/// `sql_quote_show_create`, which may change between the two.
pub(super) fn key(statement: &[u8]) -> String {
    let statement = String::from_utf8_lossy(statement);
    let name = ["SAVEPOINT ", "ROLLBACK TO "].iter().find_map(|verb| statement.strip_prefix(verb));
    let name = name.unwrap_or(&statement);
    let unquoted = ["`", "\""].iter().find_map(|quote| {
        let inside = name.strip_prefix(quote)?.strip_suffix(quote)?;
        Some(inside.replace(&quote.repeat(2), quote))
    });
    unquoted.as_deref().unwrap_or(name).chars().map(fold).collect()
}

/// Whether the body of a stored program may set the savepoint with this key. It errs towards yes.
///
/// This looks for words, because MariaDB's catalog shows a body without the escapes of its strings.
pub fn may_set_savepoint(body: &str, key: &str) -> bool {
    let words = |text: &str| -> Vec<String> {
        let words = text.split(|letter: char| !letter.is_alphanumeric() && letter != '_');
        words.filter(|word| !word.is_empty()).map(|word| word.chars().map(fold).collect()).collect()
    };
    let body = words(body);
    words("SAVEPOINT").iter().chain(&words(key)).all(|word| body.contains(word))
}

fn fold(letter: char) -> char {
    if letter.is_ascii() {
        return letter.to_ascii_uppercase();
    }
    let mut capitals = letter.to_uppercase();
    let capital = if capitals.len() == 1 { capitals.next().unwrap_or(letter) } else { letter };
    let equal = EQUAL.iter().find(|letters| letters.contains(capital));
    equal.and_then(|letters| letters.chars().next()).unwrap_or(capital)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bodies_that_may_set_a_savepoint() {
        assert!(may_set_savepoint("begin savepoint /* x */ `é b`; end", &key(b"SAVEPOINT `E B`")));
        assert!(!may_set_savepoint("begin savepoint sp_1; end", "SP"));
        assert!(!may_set_savepoint("set @sp = 1", "SP"));
    }

    #[test]
    fn case_accents_and_quoting_are_ignored() {
        let same = |set: &str, target: &str| {
            key(format!("SAVEPOINT {set}").as_bytes())
                == key(format!("ROLLBACK TO {target}").as_bytes())
        };
        assert!(same("`é``x`", "\"E`X\"") && same("\"a\"\"b\"", "`A\"b`"));
        assert!(same("`ß`", "s") && same("`я`", "`Я`"));
        assert!(!same("`a `", "a") && !same("`й`", "`и`") && !same("a1", "a"));
    }
}

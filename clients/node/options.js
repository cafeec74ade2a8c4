// The middleware's settings.
'use strict';

/**
 * @typedef {object} Options
 * @property {string} [cookieName]
 * @property {string} [cookieDomain]
 * @property {string} [cookieAttributes]
 * @property {string[]} [safeMethods] The methods whose requests write only through this package, if at all.
 */

/** @type {Required<Options>} */
const DEFAULTS = {
  cookieName: 'plimsoll_timestamp',
  cookieDomain: '',
  cookieAttributes: 'Path=/; HttpOnly; SameSite=Lax',
  safeMethods: ['GET', 'HEAD', 'OPTIONS'],
};

/** @type {Record<string, [RegExp, string]>} */
const FORMS = {
  cookieName: [/^"[\w.-]+"$/, '"plimsoll_timestamp"'],
  cookieDomain: [/^"[\w.-]*"$/, '"example.com"'],
  cookieAttributes: [/^"[ -[\]-~]+"$/, '"Path=/; Secure"'],
  safeMethods: [/^\[[A-Z",]*\]$/, '["GET", "HEAD"]'],
};

/** @type {(options: Options) => Required<Options>} */
function withDefaults(options) {
  const given = Object.entries(options).filter(([, value]) => value !== undefined);
  for (const [name, value] of given) {
    if (!FORMS[name]) {
      throw new TypeError(`plimsoll.middleware takes mysql2 pools and the options ${Object.keys(FORMS)}, not "${name}"`);
    }
    const [[form, example], text] = [FORMS[name], JSON.stringify(value)];
    if (!form.test(text)) throw new TypeError(`${name} cannot be ${text}; use a value such as ${example}`);
  }
  return { ...DEFAULTS, ...Object.fromEntries(given) };
}

module.exports = { DEFAULTS, withDefaults };

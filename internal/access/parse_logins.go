package access

import (
	"net/url"
	"regexp"
	"slices"
	"strings"

	"github.com/mortarmq/mortarmq/internal/access/issuer"
)

const (
	maxIssuers = 16
	maxClaims  = 16   // of one rule
	maxTextLen = 2048 // of a URL, a path, a claim or a certificate's name, in bytes
)

var (
	issuerKeys = []string{"issuer", "audience", "jwks_url", "jwks_file", "ca_file", "token_file", "audience_claim"}
	// subjectSyntax is RFC 2253 with the attribute names that package pkix prints.
	subjectSyntax = regexp.MustCompile(
		`^(?:(?:CN|O|OU|C|L|ST|STREET|POSTALCODE|SERIALNUMBER|[0-9.]+)=(?:[^,+\\]|\\.)+(?:[,+]\b|$))+$`)
)

// issuerUse is where a user's rule names an issuer, which the file may list later.
type issuerUse struct {
	name string
	at   int
}

// nonEmpty returns a string, or "" after reporting a problem.
func (p *parser) nonEmpty(v value, what string) string {
	text, ok := p.string(v, what)
	if ok && (text == "" || len(text) > maxTextLen) {
		p.problem(v.at, "%s must have 1 to %d bytes", what, maxTextLen)
		return ""
	}
	return text
}

func (p *parser) issuer(v value, rules *Rules) {
	var c issuer.Config
	fields := []*string{&c.Name, &c.Audience, &c.KeysURL, &c.KeysFile, &c.CAFile, &c.TokenFile, &c.AudienceClaim}
	p.object(v, "an issuer", issuerKeys, issuerKeys[:2], func(key string, v value) {
		text := p.nonEmpty(v, `"`+key+`"`)
		if text != "" && strings.HasSuffix(key, "_file") && text[0] != '/' {
			p.problem(v.at, "%q must be an absolute path", key)
		}
		*fields[slices.Index(issuerKeys, key)] = text
	})
	switch c.AudienceClaim {
	case "aud":
		c.AudienceClaim = "" // the default
	case "iss":
		p.problem(v.at, `"audience_claim" cannot be "iss", which all tokens of the issuer share: `+
			`use a claim such as "client_id"`)
	}
	switch {
	case c.Name == "":
	case rules.hasIssuer(c.Name):
		p.problem(v.at, "issuer %.100q appears twice: keep one", c.Name)
	case c.KeysFile != "":
		if c.KeysURL != "" || c.CAFile != "" || c.TokenFile != "" {
			p.problem(v.at, `with "jwks_file" nothing is fetched: remove "jwks_url", "ca_file" and "token_file"`)
		}
	case c.KeysURL != "":
		if err := issuer.CheckURL(c.KeysURL); err != nil {
			p.problem(v.at, `"jwks_url": %v`, err)
		}
	default:
		if err := issuer.CheckURL(c.Name); err != nil {
			p.problem(v.at, `without "jwks_url" or "jwks_file", the keys are discovered through "issuer": %v`, err)
		}
	}
	rules.Issuers = append(rules.Issuers, c)
}

func (r *Rules) hasIssuer(name string) bool {
	return slices.ContainsFunc(r.Issuers, func(c issuer.Config) bool { return c.Name == name })
}

func (p *parser) checkIssuerUses(rules *Rules) {
	for _, use := range p.issuerUses {
		if use.name != "" && !rules.hasIssuer(use.name) {
			p.problem(use.at, `issuer %.100q is not in "issuers": add it there, with exactly this name`, use.name)
		}
	}
}

// assign gives an entry to a user, and reports whether it is new.
func (p *parser) assign(v value, entry Entry, u *User, what string) bool {
	owner := p.owners[entry]
	if owner == nil {
		p.owners[entry] = u
	} else if owner != u {
		p.problem(v.at, "this %s already belongs to user %q: give each user its own", what, owner.Name)
	}
	return owner == nil
}

func (p *parser) claimRule(v value, u *User) {
	var rule ClaimRule
	keys := []string{"issuer", "claims"}
	p.object(v, `an entry of "oidc"`, keys, keys, func(key string, v value) {
		if key == "claims" {
			rule.Claims = p.claims(v)
			return
		}
		rule.Issuer = p.nonEmpty(v, `"issuer"`)
		p.issuerUses = append(p.issuerUses, issuerUse{rule.Issuer, v.at})
	})
	if len(rule.Claims) > 0 && p.assign(v, Entry{KindOIDC, digestOfJSON(rule)}, u, "set of claims") {
		u.OIDC = append(u.OIDC, rule)
	}
}

// claims refuses an empty object, which would admit everybody who has an account at the issuer.
func (p *parser) claims(v value) map[string]string {
	claims := map[string]string{}
	for dec := open(v); v.raw[0] == '{' && dec.More() && len(claims) <= maxClaims; {
		token, _ := dec.Token()
		name, _ := token.(string)
		item, _ := next(dec, v.at)
		if _, repeated := claims[name]; repeated {
			p.problem(item.at, "claim %.32q appears twice: use one entry of \"oidc\" for each value", name)
		} else if name == "" || len(name) > maxTextLen {
			p.problem(item.at, "a claim's name must have 1 to %d bytes", maxTextLen)
		}
		claims[name] = p.nonEmpty(item, "a claim's value")
	}
	if len(claims) == 0 || len(claims) > maxClaims {
		p.problem(v.at, `"claims" must be an object with 1 to %d claims, such as {"sub": "shop"}`, maxClaims)
	}
	return claims
}

func (p *parser) certificate(v value, u *User) {
	name := p.nonEmpty(v, "a certificate's name")
	switch uri, err := url.Parse(name); {
	case name == "":
	case (err != nil || !uri.IsAbs()) && !subjectSyntax.MatchString(name):
		p.problem(v.at, `a certificate's name must be a URI, or a subject such as "CN=shop,O=test" without spaces `+
			"around = and commas; the broker logs the names of a certificate that it refuses")
	case p.assign(v, certificateEntry(name), u, "certificate name"):
		u.Certificates = append(u.Certificates, name)
	}
}

func (p *parser) verifier(v value, u *User) {
	text, ok := p.string(v, "a SCRAM verifier")
	switch verifier, err := parseVerifier(strings.TrimSpace(text)); {
	case !ok:
	case err != nil:
		p.problem(v.at, "%v", err)
	case slices.ContainsFunc(u.SCRAM, func(other Verifier) bool { return other.Mechanism == verifier.Mechanism }):
		p.problem(v.at, "a user can have only one %s verifier: keep the current one", verifier.Mechanism)
	default:
		u.SCRAM = append(u.SCRAM, verifier)
	}
}

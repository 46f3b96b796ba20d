package access

import (
	"bytes"
	"maps"
	"slices"

	"github.com/mortarmq/mortarmq/internal/access/issuer"
)

// snapshot is one generation of the rules.
type snapshot struct {
	generation uint64
	source     *Rules
	digest     Digest
	byEntry    map[Entry]*principal
	byName     map[string]*principal
	issuers    map[string]*trustedIssuer
	// firstVerifiers has the file's first verifier of each SCRAM mechanism.
	firstVerifiers  map[string]Verifier
	hasCertificates bool
	replaced        chan struct{}
}

// successor returns the next generation, without users yet. Unchanged issuers keep their keys.
func (rules *snapshot) successor(source *Rules, newIssuer func(issuer.Config) *issuer.Issuer) *snapshot {
	next := &snapshot{
		generation: rules.generation + 1, source: source, replaced: make(chan struct{}),
		byEntry: map[Entry]*principal{}, byName: map[string]*principal{},
		issuers: map[string]*trustedIssuer{}, firstVerifiers: map[string]Verifier{},
	}
	for _, config := range source.Issuers {
		if was := rules.issuers[config.Name]; was != nil && was.Config == config {
			next.issuers[config.Name] = &trustedIssuer{Issuer: was.Issuer}
		} else {
			next.issuers[config.Name] = &trustedIssuer{Issuer: newIssuer(config)}
		}
	}
	return next
}

func (rules *snapshot) add(p *principal) {
	rules.byName[p.Name] = p
	for _, d := range p.TokenDigests {
		rules.byEntry[Entry{KindToken, d}] = p
	}
	for _, name := range p.Certificates {
		rules.byEntry[certificateEntry(name)], rules.hasCertificates = p, true
	}
	for _, v := range p.SCRAM {
		rules.byEntry[v.entry(p.Name)] = p
		if _, seen := rules.firstVerifiers[v.Mechanism]; !seen {
			rules.firstVerifiers[v.Mechanism] = v
		}
	}
	for _, rule := range p.OIDC {
		trusted := rules.issuers[rule.Issuer] // the parser has checked that it is listed
		admits := []any{rule, trusted.Audience}
		if trusted.AudienceClaim != "" { // without it, the digest is the one that 0.9.0 computes
			admits = append(admits, trusted.AudienceClaim)
		}
		entry := Entry{KindOIDC, digestOfJSON(admits...)}
		rules.byEntry[entry], trusted.rules = p, append(trusted.rules, matcher{rule.Claims, entry})
	}
}

// RulesDigest is equal on nodes that admit the same clients with the same rights, apart from DefaultGroupsDigest. It
// ignores descriptions, where an issuer's keys come from, and any order but that of OIDC rules. It depends on secrets,
// so do not publish it.
func (c *Controller) RulesDigest() Digest { return c.current.Load().digest }

// canonicalDigest hashes a canonical form of the rules. Nodes of different versions compare the result, so a new key
// of the auth file must add a fact only where it is used.
func (c *Controller) canonicalDigest(rules *snapshot) Digest {
	facts := map[Digest]bool{}
	note := func(fact ...any) { facts[digestOfJSON(fact...)] = true }
	note("required", c.required)
	for d := range c.static {
		note("static", d[:])
	}
	for entry, p := range rules.byEntry {
		note("login", p.Name, entry.Kind, entry.Digest[:])
	}
	set := func(p Patterns) []string { return slices.Compact(slices.Sorted(slices.Values(p))) }
	for name, p := range rules.byName {
		groups := p.Groups
		if p.ownGroupsOnly { // as 0.9.0 reads the same entry; DefaultGroupsDigest tells the two apart
			groups = everything
		}
		note("user", name, set(p.Publish), set(p.Consume), set(p.Admin), set(groups), p.Monitor,
			p.PublishRate, p.ConsumeRate)
	}
	for _, trusted := range rules.issuers {
		for rank, rule := range trusted.rules {
			note("rank", rank, rule.entry.Digest[:])
		}
	}
	sorted := slices.SortedFunc(maps.Keys(facts), func(a, b Digest) int { return bytes.Compare(a[:], b[:]) })
	return digestOfJSON(sorted)
}

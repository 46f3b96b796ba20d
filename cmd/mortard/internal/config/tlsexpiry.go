package config

import (
	"crypto/x509"
	"fmt"
	"slices"
	"time"
)

// expiryNotice is how long before a certificate expires the broker starts to warn.
const expiryNotice = 30 * 24 * time.Hour

// Validity describes the certificates that a broker depends on.
type Validity struct {
	// Expires is the earliest expiry among them.
	Expires time.Time
	// Warnings has at most one entry per setting. They give dates, so that they stay the same from day to day.
	Warnings []string
	// Unusable has the settings whose files cannot be loaded, so that their previous content is in use.
	Unusable []string
}

// Validity rereads the files, and checks the certificates in use at a given time. It thus makes the broker load a
// renewed one even if no client connects.
func (t *TLS) Validity(now time.Time) (v Validity) {
	check := func(key string, chain []*x509.Certificate, err error) {
		v.add(now, key, chain)
		if err != nil {
			v.Unusable = append(v.Unusable, key)
		}
	}
	check("tls_cert_file", chainOf(t.own.Current()), t.own.Err())
	if t.forward != nil {
		check("tls_forward_cert_file", chainOf(t.forward.Current()), t.forward.Err())
	}
	if t.cas != nil {
		check("tls_ca_file", lastToExpire(t.cas.Current().Certificates), t.cas.Err())
	}
	if t.clientCAs != nil {
		check("tls_client_ca_file", lastToExpire(t.clientCAs.Current().Certificates), t.clientCAs.Err())
	}
	return v
}

// add checks certificates that must all be valid.
func (v *Validity) add(now time.Time, key string, chain []*x509.Certificate) {
	if len(chain) == 0 {
		return
	}
	starts := slices.MaxFunc(chain, byStart).NotBefore
	expires := slices.MinFunc(chain, byExpiry).NotAfter
	if v.Expires.IsZero() || expires.Before(v.Expires) {
		v.Expires = expires
	}
	warn := func(what string, at time.Time) {
		v.Warnings = append(v.Warnings, fmt.Sprintf("certificate %s %s (%s)", what, at.UTC().Format(time.RFC3339), key))
	}
	switch {
	case now.After(expires):
		warn("expired", expires)
	case now.Before(starts):
		warn("is not valid before", starts)
	case expires.Sub(now) <= expiryNotice:
		warn("expires", expires)
	}
}

// lastToExpire reduces a bundle of CAs to one. A bundle often keeps a retired CA beside its successor.
func lastToExpire(cas []*x509.Certificate) []*x509.Certificate {
	return []*x509.Certificate{slices.MaxFunc(cas, byExpiry)}
}

func byStart(a, b *x509.Certificate) int  { return a.NotBefore.Compare(b.NotBefore) }
func byExpiry(a, b *x509.Certificate) int { return a.NotAfter.Compare(b.NotAfter) }

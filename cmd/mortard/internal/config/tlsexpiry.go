package config

import (
	"crypto/tls"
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
}

// ValidityCheck returns a function that checks the certificates in use at a given time. server is the result of
// TLSConfig. The function reads files, and makes the server load a renewed certificate even if no client connects.
func (c *Config) ValidityCheck(server *tls.Config) func(now time.Time) Validity {
	clientCAs, _ := readCAs("tls_client_ca_file", c.TLSClientCAFile) // the server does not reload these either
	return func(now time.Time) (v Validity) {
		if own, err := server.GetCertificate(nil); err == nil {
			v.add(now, "tls_cert_file", chainOf(own))
		}
		if forward, err := c.forwardCertificate(); err == nil {
			v.add(now, "tls_forward_cert_file", chainOf(forward))
		}
		if cas, err := readCAs("tls_ca_file", c.TLSCAFile); err == nil {
			v.add(now, "tls_ca_file", lastToExpire(cas))
		}
		v.add(now, "tls_client_ca_file", lastToExpire(clientCAs))
		return v
	}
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
	if len(cas) == 0 {
		return nil
	}
	return []*x509.Certificate{slices.MaxFunc(cas, byExpiry)}
}

func byStart(a, b *x509.Certificate) int  { return a.NotBefore.Compare(b.NotBefore) }
func byExpiry(a, b *x509.Certificate) int { return a.NotAfter.Compare(b.NotAfter) }

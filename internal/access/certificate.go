package access

import (
	"crypto/tls"
	"crypto/x509/pkix"
	"encoding/asn1"
	"errors"
	"strings"
)

var (
	errUnknownCertificate = errors.New("no token was given, and the client certificate belongs to no user")
	errNoCertificate      = errors.New("no token was given; a login by certificate needs TLS, the broker's setting " +
		"tls_client_ca_file, and for a web page its origin in ws_origins")
)

// CertificateNames returns the URI names and the subject (RFC 2253) of a verified client certificate, or nil.
func CertificateNames(state tls.ConnectionState) (names []string) {
	if len(state.VerifiedChains) == 0 {
		return nil
	}
	leaf := state.VerifiedChains[0][0]
	for _, uri := range leaf.URIs {
		if uri.IsAbs() { // anything else could imitate a subject
			names = append(names, uri.String())
		}
	}
	var subject pkix.RDNSequence // unlike leaf.Subject, it keeps the order and repeated attributes
	if _, err := asn1.Unmarshal(leaf.RawSubject, &subject); err == nil && len(subject) > 0 {
		names = append(names, subject.String())
	}
	return names
}

func certificateEntry(name string) Entry { return Entry{KindCertificate, digestOfJSON([]byte(name))} }

// CertificateSession returns the session of the first of a certificate's names that a user has, or nil.
func (c *Controller) CertificateSession(names []string, from Origin) *Session {
	rules := c.current.Load()
	for _, name := range names {
		if s := c.bind(rules, Credential{Entry: certificateEntry(name), Subject: name}, from); s != nil {
			return s
		}
	}
	return nil
}

// LoginCertificate is Login for a client without a token. names are from CertificateNames.
func (c *Controller) LoginCertificate(names []string, from Origin) (*Session, error) {
	if s := c.CertificateSession(names, from); s != nil {
		return s, nil
	}
	if (len(names) == 0 && !c.current.Load().hasCertificates) || c.hasFullRights(emptyToken) {
		return c.Login(nil, from)
	}
	reason := errUnknownCertificate
	if len(names) == 0 {
		reason = errNoCertificate
	}
	shown := Credential{Entry: Entry{Kind: KindCertificate}, Subject: strings.Join(names, " ")}
	c.logRefusedLogin(from, shown, reason)
	return nil, reason
}

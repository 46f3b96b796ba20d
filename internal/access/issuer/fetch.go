package issuer

import (
	"context"
	"crypto/rsa"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/netip"
	"net/url"
	"os"
	"strings"
	"time"

	"github.com/go-jose/go-jose/v4"

	"github.com/mortarmq/mortarmq/internal/textio"
)

const (
	fetchTimeout     = 10 * time.Second
	maxDocumentBytes = 1 << 20
	maxRedirects     = 5

	minRSABits, maxRSABits = 2048, 8192
)

// CheckURL reports why keys must not be fetched from a URL. The error does not repeat it.
func CheckURL(text string) error {
	u, err := url.Parse(text)
	switch {
	case err != nil || u.Hostname() == "":
		return errors.New("use a URL that starts with https://")
	case u.User != nil:
		return errors.New("the URL must not contain a user or password")
	case u.Scheme == "https":
		return nil
	}
	if ip, _ := netip.ParseAddr(u.Hostname()); u.Scheme == "http" && (ip.IsLoopback() || u.Hostname() == "localhost") {
		return nil
	}
	return errors.New("use https://, because http:// is allowed only on loopback")
}

// CheckFiles reports whether the files that c names can be used. It does not use the network.
func (c Config) CheckFiles() (err error) {
	if c.KeysFile != "" {
		_, err = c.readKeys()
	} else {
		_, err = c.roots()
	}
	return err
}

func (c Config) fetch(ctx context.Context) ([]jose.JSONWebKey, error) {
	if c.KeysFile != "" {
		return c.readKeys()
	}
	roots, err := c.roots()
	if err != nil {
		return nil, err
	}
	web := &http.Client{CheckRedirect: checkRedirect, Transport: &http.Transport{
		Proxy: http.ProxyFromEnvironment, TLSClientConfig: &tls.Config{RootCAs: roots}, DisableKeepAlives: true,
	}}
	ctx, cancel := context.WithTimeout(ctx, fetchTimeout)
	defer cancel()
	from := c.KeysURL
	if from == "" {
		if from, err = discover(ctx, web, c.Name); err != nil {
			return nil, fmt.Errorf("discovery: %w", err)
		}
	}
	text, err := get(ctx, web, from)
	if err != nil {
		return nil, err
	}
	return parseKeys(text)
}

func checkRedirect(next *http.Request, via []*http.Request) error {
	if len(via) > maxRedirects {
		return fmt.Errorf("more than %d redirects", maxRedirects)
	}
	if err := checkReferral(via[0].URL.String(), next.URL.String()); err != nil {
		return fmt.Errorf("redirect: %w", err)
	}
	return nil
}

// checkReferral keeps a remote issuer from pointing the broker at a plain HTTP service on its own host.
func checkReferral(from, to string) error {
	secure := func(u string) bool { return strings.HasPrefix(strings.ToLower(u), "https:") }
	if secure(from) && !secure(to) {
		return errors.New("the URL does not use https://")
	}
	return CheckURL(to)
}

// discover returns the URL of an issuer's keys. oidc.NewProvider would read a response of any size.
func discover(ctx context.Context, web *http.Client, name string) (string, error) {
	text, err := get(ctx, web, strings.TrimSuffix(name, "/")+"/.well-known/openid-configuration")
	if err != nil {
		return "", err
	}
	var document struct {
		Issuer  string `json:"issuer"`
		KeysURL string `json:"jwks_uri"`
	}
	if json.Unmarshal(text, &document) != nil {
		return "", errors.New("the response is not an OpenID configuration: set jwks_url")
	}
	if document.Issuer != name {
		return "", fmt.Errorf("the issuer calls itself %.200q: use that name in the auth file", document.Issuer)
	}
	if err := checkReferral(name, document.KeysURL); err != nil {
		return "", fmt.Errorf("jwks_uri: %w", err)
	}
	return document.KeysURL, nil
}

func get(ctx context.Context, web *http.Client, from string) ([]byte, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, from, http.NoBody)
	if err != nil {
		return nil, err
	}
	resp, err := web.Do(req)
	if err != nil {
		return nil, errors.Unwrap(err) // without the URL, whose query could hold a key
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("%s responded with status %d", req.URL.Host, resp.StatusCode)
	}
	text, err := io.ReadAll(io.LimitReader(resp.Body, maxDocumentBytes+1))
	if len(text) > maxDocumentBytes {
		return nil, fmt.Errorf("the response of %s exceeds %d bytes", req.URL.Host, maxDocumentBytes)
	}
	return text, err
}

// roots returns nil, which means the system's CAs, unless c has a CA file.
func (c Config) roots() (*x509.CertPool, error) {
	if c.CAFile == "" {
		return nil, nil
	}
	text, err := readRegular(c.CAFile)
	if err != nil {
		return nil, fmt.Errorf("ca_file: %w", err)
	}
	roots := x509.NewCertPool()
	if !roots.AppendCertsFromPEM(text) {
		return nil, fmt.Errorf("ca_file: no PEM certificate found in %s", c.CAFile)
	}
	return roots, nil
}

func (c Config) readKeys() ([]jose.JSONWebKey, error) {
	text, err := readRegular(c.KeysFile)
	if err != nil {
		return nil, fmt.Errorf("jwks_file: %w", err)
	}
	keys, err := parseKeys(text)
	if err != nil {
		return nil, fmt.Errorf("jwks_file: %s: %w", c.KeysFile, err)
	}
	return keys, nil
}

func readRegular(path string) ([]byte, error) {
	if info, err := os.Stat(path); err == nil && !info.Mode().IsRegular() {
		return nil, fmt.Errorf("%s is not a regular file, so it could not be reloaded", path)
	}
	return textio.ReadFile(path)
}

// parseKeys returns the public signing keys of a JWK set. It skips the others, as RFC 7517, section 5, advises.
func parseKeys(text []byte) (keys []jose.JSONWebKey, err error) {
	var set struct{ Keys []json.RawMessage }
	if json.Unmarshal(text, &set) != nil {
		return nil, errors.New(`the keys are not a JWK set: expected JSON of the form {"keys": [...]}`)
	}
	for _, raw := range set.Keys {
		var key jose.JSONWebKey
		if key.UnmarshalJSON(raw) != nil || !key.Valid() || !key.IsPublic() || key.Use != "" && key.Use != "sig" {
			continue
		}
		if r, isRSA := key.Key.(*rsa.PublicKey); !isRSA || r.N.BitLen() >= minRSABits && r.N.BitLen() <= maxRSABits {
			keys = append(keys, key)
		}
	}
	if keys == nil {
		return nil, fmt.Errorf("the JWK set has no public signing key: use ECDSA, Ed25519, or RSA with %d to %d bits",
			minRSABits, maxRSABits)
	}
	return keys, nil
}

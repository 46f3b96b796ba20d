package issuer

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/netip"
	"net/url"
	"os"
	"strings"
	"time"

	"github.com/mortarmq/mortarmq/internal/credfile"
	"github.com/mortarmq/mortarmq/internal/textio"
)

const (
	fetchTimeout     = 10 * time.Second
	maxDocumentBytes = 1 << 20
	maxRedirects     = 5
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
func (c Config) CheckFiles() error {
	if c.KeysFile != "" {
		_, err := c.readKeys()
		return err
	}
	return (&fetcher{Config: c}).openFiles()
}

// fetcher gets an issuer's keys from where its Config says. One goroutine uses it at a time.
type fetcher struct {
	Config
	log *slog.Logger

	// These are nil if they are not configured, and until they have been read once.
	roots *credfile.File[credfile.CAs]
	token *credfile.File[string]
}

func (f *fetcher) openFiles() (err error) {
	if err := errors.Join(checkRegular("ca_file", f.CAFile), checkRegular("token_file", f.TokenFile)); err != nil {
		return err
	}
	if f.CAFile != "" && f.roots == nil {
		f.roots, err = credfile.OpenCAs(credfile.Source{Name: "ca_file", Path: f.CAFile}, f.log)
	}
	if err == nil && f.TokenFile != "" && f.token == nil {
		source := credfile.Source{Name: "token_file", Path: f.TokenFile}
		f.token, err = credfile.OpenSecret(source, credfile.OneLine, f.log)
	}
	return err
}

func (f *fetcher) fetch(ctx context.Context) (keySet, error) {
	if f.KeysFile != "" {
		return f.readKeys()
	}
	if err := f.openFiles(); err != nil {
		return keySet{}, err
	}
	secure, token := new(tls.Config), ""
	if f.roots != nil {
		secure.RootCAs = f.roots.Current().Pool
	}
	if f.token != nil {
		token = f.token.Current()
	}
	web := &http.Client{CheckRedirect: checkRedirect, Transport: &http.Transport{
		Proxy: http.ProxyFromEnvironment, TLSClientConfig: secure, DisableKeepAlives: true,
	}}
	ctx, cancel := context.WithTimeout(ctx, fetchTimeout)
	defer cancel()
	text, err := f.download(ctx, web, token)
	if f.roots != nil && errors.As(err, new(x509.UnknownAuthorityError)) {
		return keySet{}, fmt.Errorf("%w: ca_file replaces the system's CAs, "+
			"so add this server's CA to it, or set jwks_url to a server that it covers", err)
	}
	if err != nil {
		return keySet{}, err
	}
	return parseKeys(text)
}

func (f *fetcher) download(ctx context.Context, web *http.Client, token string) ([]byte, error) {
	if f.KeysURL != "" {
		return get(ctx, web, f.KeysURL, token)
	}
	from, err := discover(ctx, web, f.Name, token)
	if err != nil {
		return nil, fmt.Errorf("discovery: %w", err)
	}
	// Kubernetes names its API server by address, and that needs the token. Hosted clusters name a public server
	// instead, which should not see it.
	if token != "" && !sameOrigin(f.Name, from) {
		text, err := get(ctx, web, from, "")
		if !errors.Is(err, errTokenNeeded) {
			return text, err
		}
	}
	return get(ctx, web, from, token)
}

func sameOrigin(a, b string) bool {
	first, firstErr := url.Parse(a)
	second, secondErr := url.Parse(b)
	return firstErr == nil && secondErr == nil && first.Scheme == second.Scheme &&
		strings.EqualFold(first.Host, second.Host)
}

func checkRedirect(next *http.Request, via []*http.Request) error {
	if len(via) > maxRedirects {
		return fmt.Errorf("more than %d redirects", maxRedirects)
	}
	from, to := via[0].URL.String(), next.URL.String()
	if err := checkReferral(from, to); err != nil {
		return fmt.Errorf("redirect: %w", err)
	}
	if !sameOrigin(from, to) {
		next.Header.Del("Authorization") // net/http would send it to other ports and to subdomains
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
func discover(ctx context.Context, web *http.Client, name, token string) (string, error) {
	text, err := get(ctx, web, strings.TrimSuffix(name, "/")+"/.well-known/openid-configuration", token)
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

var errTokenNeeded = errors.New("if it needs a bearer token, set the issuer's token_file")

// get sends token unless it is empty.
func get(ctx context.Context, web *http.Client, from, token string) ([]byte, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, from, http.NoBody)
	if err != nil {
		return nil, err
	}
	if token != "" {
		req.Header.Set("Authorization", "Bearer "+token)
	}
	resp, err := web.Do(req)
	if err != nil {
		return nil, errors.Unwrap(err) // without the URL, whose query could hold a key
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return nil, statusError(resp, token != "")
	}
	text, err := io.ReadAll(io.LimitReader(resp.Body, maxDocumentBytes+1))
	if len(text) > maxDocumentBytes {
		return nil, fmt.Errorf("the response of %s exceeds %d bytes", req.URL.Host, maxDocumentBytes)
	}
	return text, err
}

func statusError(resp *http.Response, hasToken bool) error {
	err := fmt.Errorf("%.200s responded with status %d", resp.Request.URL.Host, resp.StatusCode)
	switch {
	case resp.StatusCode != http.StatusUnauthorized && resp.StatusCode != http.StatusForbidden:
		return err
	case !hasToken:
		return fmt.Errorf("%w: %w", err, errTokenNeeded)
	case resp.Request.Header.Get("Authorization") == "":
		return fmt.Errorf("%w: the token does not follow a redirect to another server, so set jwks_url", err)
	}
	return fmt.Errorf("%w: it refuses the token in token_file", err)
}

func (c Config) readKeys() (keySet, error) {
	if err := checkRegular("jwks_file", c.KeysFile); err != nil {
		return keySet{}, err
	}
	text, err := textio.ReadFile(c.KeysFile)
	if err != nil {
		return keySet{}, fmt.Errorf("jwks_file: %w", err)
	}
	keys, err := parseKeys(text)
	if err != nil {
		return keySet{}, fmt.Errorf("jwks_file: %s: %w", c.KeysFile, err)
	}
	return keys, nil
}

func checkRegular(key, path string) error {
	if info, err := os.Stat(path); err == nil && !info.Mode().IsRegular() {
		return fmt.Errorf("%s: %s is not a regular file, so it could not be reloaded", key, path)
	}
	return nil
}

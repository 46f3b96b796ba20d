package invocation

import (
	"cmp"
	"crypto/tls"
	"fmt"
	"log/slog"
	"os"
	"strings"
	"sync"

	"github.com/mortarmq/mortarmq/cmd/internal/exit"
	"github.com/mortarmq/mortarmq/internal/credfile"
)

// MaxTokenLen is the longest token that the wire format allows, in bytes.
const MaxTokenLen = 1<<16 - 1

// credentials are opened at their first use, and then shared by all connections of the command.
type credentials struct {
	tokenOnce sync.Once
	token     *credfile.File[string]
	tokenErr  error

	tlsOnce sync.Once
	tls     *credfile.ClientTLS
	tlsErr  error
}

// Logger returns a logger that writes warnings and errors to standard error.
func (inv *Invocation) Logger() *slog.Logger {
	options := &slog.HandlerOptions{Level: slog.LevelWarn, ReplaceAttr: withoutTime}
	return slog.New(slog.NewTextHandler(lineWriter{inv}, options))
}

func withoutTime(groups []string, attr slog.Attr) slog.Attr {
	if len(groups) == 0 && attr.Key == slog.TimeKey {
		return slog.Attr{}
	}
	return attr
}

// readToken returns the current token from the flag, the file or the environment, in this order. Once it has
// succeeded, it does not fail.
func (inv *Invocation) readToken() (string, error) {
	if err := inv.useContext(); err != nil {
		return "", err
	}
	switch {
	case inv.token != "" && inv.tokenFile != "":
		return "", exit.Usagef("--token and --token-file cannot be used together")
	case inv.tokenFile == "":
		// A Kubernetes secret made from a file keeps its line ending.
		return strings.TrimRight(cmp.Or(inv.token, os.Getenv(EnvToken)), "\r\n"), nil
	}
	c := &inv.credentials
	c.tokenOnce.Do(func() {
		source := credfile.Source{Name: "--token-file", Path: inv.tokenFile}
		c.token, c.tokenErr = credfile.OpenSecret(source, checkTokenLen, inv.Logger())
	})
	if c.tokenErr != nil {
		return "", exit.Usagef("%w", c.tokenErr)
	}
	return c.token.Current(), nil
}

// requiredToken is readToken for a port that has asked for a token.
func (inv *Invocation) requiredToken() (string, error) {
	token, err := inv.readToken()
	if err == nil {
		err = inv.checkNotEmpty(token)
	}
	return token, err
}

// checkNotEmpty explains a refused login if the token file is empty. That alone is no error, because a broker without
// tokens accepts it.
func (inv *Invocation) checkNotEmpty(token string) error {
	if inv.tokenFile == "" || token != "" {
		return nil
	}
	return exit.Refusedf("the broker needs a token, but %s is empty: "+
		"write the token into that file, or name another with --token-file", inv.tokenFile)
}

func checkTokenLen(token string) error {
	if n := len(token); n > MaxTokenLen {
		return fmt.Errorf("has %d bytes; the limit for a token is %d", n, MaxTokenLen)
	}
	return nil
}

// tlsFiles returns the files that the TLS flags name, or nil if TLS is off.
func (inv *Invocation) tlsFiles() (*credfile.ClientTLS, error) {
	if err := inv.useContext(); err != nil {
		return nil, err
	}
	c := &inv.credentials
	c.tlsOnce.Do(func() { c.tls, c.tlsErr = inv.tls.open(inv.Logger()) })
	return c.tls, c.tlsErr
}

// TLSConfig returns the current configuration, or nil if TLS is off. Call it for each new connection or request.
func (inv *Invocation) TLSConfig() (*tls.Config, error) {
	files, err := inv.tlsFiles()
	return files.Config(), err
}

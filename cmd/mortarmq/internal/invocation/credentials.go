package invocation

import (
	"bytes"
	"cmp"
	"crypto/tls"
	"fmt"
	"log/slog"
	"os"
	"sync"

	"github.com/mortarmq/mortarmq/cmd/internal/exit"
	"github.com/mortarmq/mortarmq/internal/credfile"
	"github.com/mortarmq/mortarmq/internal/textio"
)

// MaxTokenLen is the longest token that the wire format allows, in bytes.
const MaxTokenLen = 1<<16 - 1

// credentials are opened at their first use, and then shared by all connections of the command.
type credentials struct {
	tokenOnce sync.Once
	token     *credfile.File[textio.Secret]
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
func (inv *Invocation) readToken() (textio.Secret, error) {
	if err := inv.useContext(); err != nil {
		return textio.Secret{}, err
	}
	switch {
	case inv.token != "" && inv.tokenFile != "":
		return textio.Secret{}, exit.Usagef("--token and --token-file cannot be used together")
	case inv.tokenFile == "":
		return textio.ParseSecret([]byte(cmp.Or(inv.token, os.Getenv(EnvToken)))), nil
	}
	c := &inv.credentials
	c.tokenOnce.Do(func() {
		source := credfile.Source{Name: "--token-file", Path: inv.tokenFile}
		c.token, c.tokenErr = credfile.OpenSecret(source, checkTokenLen, inv.Logger())
	})
	if c.tokenErr != nil {
		return textio.Secret{}, exit.Usagef("%w", c.tokenErr)
	}
	token := c.token.Current()
	token.Raw = withoutLineEnd(token.Raw)
	return token, nil
}

// requiredToken is readToken for a port that has asked for a token.
func (inv *Invocation) requiredToken() (textio.Secret, error) {
	token, err := inv.readToken()
	if err == nil {
		err = inv.checkNotEmpty(token)
	}
	return token, err
}

// checkNotEmpty explains a refused login if the token file is empty. That alone is no error, because a broker without
// tokens accepts it.
func (inv *Invocation) checkNotEmpty(token textio.Secret) error {
	if inv.tokenFile == "" || len(bytes.TrimSpace(token.Raw)) > 0 {
		return nil
	}
	return exit.Refusedf("the broker needs a token, but %s is empty: "+
		"write the token into that file, or name another with --token-file", inv.tokenFile)
}

func withoutLineEnd(raw []byte) []byte { return bytes.TrimRight(raw, "\r\n") }

func checkTokenLen(token textio.Secret) error {
	if n := len(withoutLineEnd(token.Raw)); n > MaxTokenLen {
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

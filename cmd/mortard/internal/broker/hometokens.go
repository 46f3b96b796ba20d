package broker

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"log/slog"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/cmd/mortard/internal/config"
	"github.com/mortarmq/mortarmq/internal/access"
	"github.com/mortarmq/mortarmq/internal/credfile"
	"github.com/mortarmq/mortarmq/internal/ctxtime"
	"github.com/mortarmq/mortarmq/internal/kafkahome"
)

const homeTokensInterval = time.Second

// homeTokens are those of home_token_file. The first is sent, and all are accepted. It is nil without the setting.
type homeTokens struct {
	file       *credfile.File[[]string]
	controller *access.Controller
}

// openHomeTokens reads the file, and has the controller accept its tokens.
func openHomeTokens(c *config.Config, controller *access.Controller, log *slog.Logger) (t *homeTokens, err error) {
	if c.HomeTokenFile == "" {
		return t, nil
	}
	check := func(tokens []string) error {
		if slices.ContainsFunc(digestsOf(tokens), controller.IsClientToken) {
			return errors.New("holds a client's token, which could then speak for every user: " +
				"give it a token of its own (openssl rand -hex 32)")
		}
		return config.CheckHomeTokens(tokens)
	}
	file, err := credfile.OpenTokens(credfile.Source{Name: "home_token_file", Path: c.HomeTokenFile}, check, log)
	if err != nil {
		return nil, err
	}
	t = &homeTokens{file, controller}
	t.reload()
	return t, nil
}

func digestsOf(tokens []string) (digests []access.Digest) {
	for _, token := range tokens {
		digests = append(digests, sha256.Sum256([]byte(token)))
	}
	return digests
}

func (t *homeTokens) reload() { t.controller.SetLinkDigests(digestsOf(t.file.Current())) }

// follow rereads the file until ctx ends. Logins cannot do that, because an event loop must not wait for a file.
func (t *homeTokens) follow(ctx context.Context) {
	for t != nil && ctxtime.Sleep(ctx, homeTokensInterval) == nil {
		t.reload()
	}
}

// describe implements kafka.Options.LinkAccess.
func (t *homeTokens) describe(controller *access.Controller) kafkahome.Access {
	a := kafkahome.Access{Required: controller.Required()}
	if t == nil { // without a key, a digest of the logins would let its reader test guesses of tokens
		return a
	}
	fingerprint := func(token string, of []byte) string {
		mac := hmac.New(sha256.New, []byte(token))
		mac.Write(of)
		return hex.EncodeToString(mac.Sum(nil)[:8])
	}
	tokens, rules := t.file.Recent(), controller.RulesDigest()
	for _, token := range tokens {
		a.Tokens = append(a.Tokens, fingerprint(token, nil))
	}
	a.Logins = fingerprint(tokens[0], rules[:])
	return a
}

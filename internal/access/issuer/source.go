package issuer

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"log/slog"
	"slices"

	"github.com/go-jose/go-jose/v4"

	"github.com/mortarmq/mortarmq/internal/access/keycache"
	"github.com/mortarmq/mortarmq/internal/logevent"
)

// keySource fetches an issuer's keys and stores them. Until a fetch has succeeded, it falls back on the stored ones.
// One goroutine uses it at a time.
type keySource struct {
	fetcher fetcher
	cache   *keycache.Cache // nil if nothing is stored
	log     *slog.Logger

	supplied bool         // next has returned keys
	skipped  []skippedKey // by the last fetch
}

func newKeySource(c Config, cache *keycache.Cache, log *slog.Logger) *keySource {
	if c.KeysFile != "" {
		cache = nil // the file is the operator's own copy
	}
	log = log.With("issuer", c.Name)
	return &keySource{fetcher: fetcher{Config: c, log: log}, cache: cache, log: log}
}

// next returns the current keys. With an error, it returns either none or the stored ones.
func (s *keySource) next(ctx context.Context) (keySet, error) {
	set, err := s.fetcher.fetch(ctx)
	switch {
	case err == nil:
		s.supplied = true
		s.reportSkipped(set.skipped)
		s.store(set)
		return set, nil
	case s.supplied || s.cache == nil || ctx.Err() != nil:
		return keySet{}, err
	}
	stored, unusable := s.stored()
	if unusable != nil {
		return keySet{}, fmt.Errorf("%w; %w", err, unusable)
	}
	s.supplied = true
	return stored, err
}

func (s *keySource) reportSkipped(skipped []skippedKey) {
	for _, key := range skipped {
		if !key.otherUse && !slices.Contains(s.skipped, key) {
			s.log.Warn("one of an issuer's keys is unusable", logevent.AccessKeySkipped.Attr(), "reason", key.String())
		}
	}
	s.skipped = skipped
}

func (s *keySource) store(set keySet) {
	if s.cache == nil {
		return
	}
	if text, err := json.Marshal(jose.JSONWebKeySet{Keys: set.keys}); err == nil { // parsed keys can be encoded
		s.cache.Put(s.fetcher.Name, s.fetcher.digest(), text)
	}
}

func (s *keySource) stored() (keySet, error) {
	text, fetched, err := s.cache.Get(s.fetcher.Name, s.fetcher.digest())
	if err != nil {
		return keySet{}, err
	}
	set, err := parseKeys(text)
	if err != nil {
		return keySet{}, fmt.Errorf("the stored keys are damaged: %w", err)
	}
	s.log.Warn("using an issuer's stored keys until they can be fetched", logevent.AccessKeysFromDisk.Attr(),
		"fetched", fetched)
	return set, nil
}

// digest identifies the settings without revealing them, since a URL's query could hold a key. It must stay the same
// from release to release, or an upgrade would discard the stored keys.
func (c Config) digest() string {
	settings := []string{c.Name, c.Audience, c.AudienceClaim, c.KeysURL, c.CAFile, c.TokenFile}
	return fmt.Sprintf("%x", sha256.Sum256(fmt.Appendf(nil, "%+q", settings)))
}

// Package keycache stores the public keys of OIDC issuers in the data directory, so that a broker which starts while an
// issuer is down still accepts its tokens. The file is redundant: no failure here stops the broker.
package keycache

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/mortarmq/mortarmq/internal/dirsync"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/internal/textio"
)

// The names of the cache in the data directory.
const (
	FileName = "issuer-keys.json"
	TempName = FileName + ".tmp"
)

const (
	// MaxAge is how long after their last fetch stored keys may be taken into use.
	MaxAge = 24 * time.Hour
	// maxAhead allows for a clock that was set back a little. Beyond it, the age of the keys is unknown.
	maxAhead = time.Hour
)

// entry is the stored form of one issuer's keys. The file is a JSON object of entries by the issuer's name.
type entry struct {
	Settings string          `json:"settings"`
	Fetched  time.Time       `json:"fetched"`
	Keys     json.RawMessage `json:"jwks"`
}

func (e entry) usable(now time.Time) bool {
	age := now.Sub(e.Fetched)
	return -maxAhead <= age && age <= MaxAge
}

// Cache is safe for concurrent use. Only Open and Run use the disk.
type Cache struct {
	dir     string
	now     func() time.Time
	log     *slog.Logger
	changed chan struct{}

	mu      sync.Mutex
	entries map[string]entry
}

// Open reads the cache in a data directory. It creates nothing.
func Open(dir string, now func() time.Time, log *slog.Logger) *Cache {
	c := &Cache{dir: dir, now: now, log: log, changed: make(chan struct{}, 1), entries: map[string]entry{}}
	path := filepath.Join(dir, FileName)
	stored, err := read(path)
	if err == nil {
		maps.Copy(c.entries, stored)
	} else if !errors.Is(err, fs.ErrNotExist) {
		log.Warn("cannot read the stored keys of issuers; ignoring them", logevent.AccessKeyCacheFailed.Attr(),
			"path", path, "error", err)
	}
	return c
}

func read(path string) (entries map[string]entry, err error) {
	if info, err := os.Stat(path); err == nil && !info.Mode().IsRegular() {
		return nil, errors.New("it is not a regular file") // a FIFO must not block the start
	}
	text, err := textio.ReadFile(path)
	if err == nil {
		err = json.Unmarshal(text, &entries)
	}
	return entries, err
}

// Get returns the JWK set that Put got with the same settings, and when. The error says why there is none.
func (c *Cache) Get(issuer, settings string) (keys []byte, fetched time.Time, err error) {
	c.mu.Lock()
	e, found := c.entries[issuer]
	c.mu.Unlock()
	switch {
	case !found:
		err = errors.New("no keys are stored")
	case e.Settings != settings:
		err = errors.New("the stored keys were fetched with other settings")
	case !e.usable(c.now()):
		err = fmt.Errorf("the stored keys were fetched at %s, which is not within the last %.0f hours",
			e.Fetched.Format(time.RFC3339), MaxAge.Hours())
	default:
		return e.Keys, e.Fetched, nil
	}
	return nil, time.Time{}, err
}

// Put records a JWK set that has just been fetched, and keeps keys. settings identifies how it was fetched.
func (c *Cache) Put(issuer, settings string, keys []byte) {
	now := c.now()
	c.mu.Lock()
	maps.DeleteFunc(c.entries, func(_ string, e entry) bool { return now.Sub(e.Fetched) > MaxAge })
	c.entries[issuer] = entry{settings, now.UTC(), keys}
	c.mu.Unlock()
	select {
	case c.changed <- struct{}{}:
	default:
	}
}

// Run writes changes to the disk until ctx ends, including those from before the call. Start it only once the data
// directory is initialized, because any file makes a new one look used.
func (c *Cache) Run(ctx context.Context) {
	failing := false
	for ctx.Err() == nil || len(c.changed) > 0 {
		select {
		case <-c.changed:
			err := c.write()
			if err != nil && !failing {
				c.log.Warn("cannot store the keys of issuers; retrying after each fetch",
					logevent.AccessKeyCacheFailed.Attr(), "error", err)
			}
			failing = err != nil
		case <-ctx.Done():
		}
	}
}

func (c *Cache) write() error {
	c.mu.Lock()
	text, err := json.Marshal(c.entries)
	c.mu.Unlock()
	if err != nil {
		return err
	}
	return dirsync.Replacement{Path: filepath.Join(c.dir, FileName), TempName: TempName, Mode: 0o600}.Write(text)
}

package keycache

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

func flush(c *Cache) {
	ended, cancel := context.WithCancel(context.Background())
	cancel()
	c.Run(ended)
}

func TestCache_ServesRecentKeysOfTheSameSettings(t *testing.T) {
	dir, fetched := t.TempDir(), time.Now()
	open := func(age time.Duration) *Cache {
		return Open(dir, func() time.Time { return fetched.Add(age) }, slog.New(slog.DiscardHandler))
	}
	c := open(0)
	c.Put("a", "settings", []byte(`{"keys":[1]}`))
	if files, _ := os.ReadDir(dir); len(files) > 0 {
		t.Fatalf("%v exists before Run", files)
	}
	flush(c)
	for _, test := range []struct {
		issuer, settings string
		age              time.Duration
		want             string
	}{
		{"a", "settings", MaxAge, `{"keys":[1]} <nil>`},
		{"a", "settings", -time.Minute, `{"keys":[1]} <nil>`},
		{"a", "settings", MaxAge + time.Second, "not within the last 24 hours"},
		{"a", "settings", -MaxAge, "not within the last 24 hours"},
		{"a", "other", 0, "other settings"},
		{"b", "settings", 0, "no keys are stored"},
	} {
		keys, _, err := open(test.age).Get(test.issuer, test.settings)
		if got := fmt.Sprintf("%s %v", keys, err); !strings.Contains(got, test.want) {
			t.Errorf("%+v: got %s", test, got)
		}
	}
	c = open(2 * MaxAge)
	c.Put("b", "settings", []byte(`{}`))
	flush(c)
	if _, _, err := open(0).Get("a", "settings"); err == nil {
		t.Error("expired keys stay in the file")
	}
}

func TestCache_OutlastsADamagedFileAndAMissingDirectory(t *testing.T) {
	var log strings.Builder
	logger := slog.New(slog.NewTextHandler(&log, nil))
	for _, text := range []string{"", `{"a": {"fetched": `, "[]", "null"} {
		dir := t.TempDir()
		if err := os.WriteFile(filepath.Join(dir, FileName), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		c := Open(dir, time.Now, logger)
		c.Put("a", "", []byte(`{}`))
		flush(c)
		if _, _, err := Open(dir, time.Now, logger).Get("a", ""); err != nil {
			t.Errorf("after %q: %v", text, err)
		}
	}
	c := Open(filepath.Join(t.TempDir(), "gone"), time.Now, logger)
	c.Put("a", "", []byte(`{}`))
	flush(c)
	if got := log.String(); strings.Count(got, "cannot read") != 3 || strings.Count(got, "cannot store") != 1 {
		t.Errorf("the log says\n%s", got)
	}
}

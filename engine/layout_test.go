package engine

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestLayout_JournalCountIsFixedAtCreation(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "new", "data")
	if l, err := openLayout(dir, 3, 1); err != nil || l.Journals != 3 {
		t.Fatalf("creating: %+v, %v", l, err)
	}
	if l, err := openLayout(dir, 0, 1); err != nil || l.Journals != 3 {
		t.Errorf("opening without a wish: %+v, %v", l, err)
	}
	if l, err := openLayout(dir, 3, 1); err != nil || l.Journals != 3 {
		t.Errorf("opening with the same number: %+v, %v", l, err)
	}
	if _, err := openLayout(dir, 2, 1); err == nil || !strings.Contains(err.Error(), "shards") {
		t.Errorf("another number was not refused by name: %v", err)
	}
}

func TestLayout_DamageIsNamed(t *testing.T) {
	t.Parallel()
	for name, content := range map[string]string{
		"garbage": "}{", "future format": `{"format":9,"journals":1}`, "impossible count": `{"format":1,"journals":0}`,
	} {
		dir := t.TempDir()
		path := filepath.Join(dir, LayoutFile)
		if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
		if _, err := openLayout(dir, 0, 1); err == nil || !strings.Contains(err.Error(), path) {
			t.Errorf("%s: error does not name the file: %v", name, err)
		}
	}
}

func TestLayout_WithoutAFormatIsDamagedNotNewer(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, LayoutFile), []byte(`{"forXXX":1,"journals":1}`), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := openLayout(dir, 0, 1); err == nil || !strings.Contains(err.Error(), "is damaged") {
		t.Errorf("got %v", err)
	}
}

package deploy

import (
	"path/filepath"
	"testing"

	"github.com/mortarmq/mortarmq/internal/testkit/doctest"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

func TestReleaseNotes_AreTheSectionOfAReleasedVersion(t *testing.T) {
	const changelog = "# Changelog\n\n## 1.2.0 (unreleased)\n\nnext\n\n## 1.1.0\n\n### New\n\n- a\n\n## 1.0.0\n\nfirst\n"
	script := filepath.Join(doctest.Root(t), "tools", "release", "release-notes")
	for version, want := range map[string]string{
		"v1.1.0": "### New\n\n- a\n", "v1.2.0-rc.1": "next\n", "v1.2.0": "", "v1.3.0": "",
	} {
		if got, stderr, code := site.Run(t, changelog, script, version); got != want || (code == 0) != (want != "") {
			t.Errorf("%s: got %q and exit code %d: %s", version, got, code, stderr)
		}
	}
}

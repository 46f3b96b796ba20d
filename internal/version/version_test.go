package version

import (
	"runtime/debug"
	"testing"
)

func TestName_PrefersTheRelease(t *testing.T) {
	if Name() == "" {
		t.Error("a build without release has no name")
	}
	release = "v1.2.3"
	defer func() { release = "" }()
	if got := Name(); got != "v1.2.3" {
		t.Errorf("the release is %q", got)
	}
}

func TestNameOf_KeepsTagsAndNamesOtherBuildsAfterTheNextRelease(t *testing.T) {
	for module, want := range map[string]string{
		"":                                     Next + "-dev",
		"(devel)":                              Next + "-dev",
		"v0.2.0":                               "v0.2.0",
		"v0.3.0-rc.1+dirty":                    "v0.3.0-rc.1+dirty",
		"v0.0.0-20261226044919-9e03f8e1e8b3":   Next + "-dev.20261226044919+9e03f8e1e8b3",
		"v0.2.1-0.20261226044919-9e03f8e1e8b3": Next + "-dev.20261226044919+9e03f8e1e8b3",
		"v0.0.0-20261226044919-9e03f8e1e8b3+dirty": Next + "-dev.20261226044919+9e03f8e1e8b3.dirty",
	} {
		if got := nameOf(module); got != want {
			t.Errorf("nameOf(%q) = %q, want %q", module, got, want)
		}
	}
}

func TestCommit_TellsOfChanges(t *testing.T) {
	for want, settings := range map[string][]debug.BuildSetting{
		"unknown":         nil,
		"abc":             {{Key: "vcs.revision", Value: "abc"}, {Key: "vcs.modified", Value: "false"}},
		"abc+changes":     {{Key: "vcs.modified", Value: "true"}, {Key: "vcs.revision", Value: "abc"}},
		"unknown+changes": {{Key: "vcs.modified", Value: "true"}},
	} {
		if got := commitOf(settings); got != want {
			t.Errorf("%v: %q, want %q", settings, got, want)
		}
	}
}

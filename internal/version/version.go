// Package version names the running build.
package version

import (
	"regexp"
	"runtime/debug"
)

// Next is the release that this source leads to: the first one in CHANGELOG.md. tools/release/dist reads this line.
const Next = "v0.10.0"

// release is set by release builds: -ldflags='-X github.com/mortarmq/mortarmq/internal/version.release=v0.10.0'.
var release = ""

// Name returns the release or tag that was built. Any other build is a prerelease of Next, with the time and hash of
// its commit if Go recorded them: v0.10.0-dev.20261227120000+0123456789ab.
func Name() string {
	if release != "" {
		return release
	}
	var module string
	if info, ok := debug.ReadBuildInfo(); ok {
		module = info.Main.Version
	}
	return nameOf(module)
}

// nameOf turns the version that Go recorded for the module into a name. A pseudo-version starts with the newest tag
// that the clone happens to have, or with v0.0.0, so only its time and hash are kept.
func nameOf(module string) string {
	if module == "" || module == "(devel)" {
		return Next + "-dev"
	}
	pseudo := regexp.MustCompile(`[-.](\d{14})-([0-9a-f]{12})(\+dirty)?$`).FindStringSubmatch(module)
	if pseudo == nil {
		return module
	}
	name := Next + "-dev." + pseudo[1] + "+" + pseudo[2]
	if pseudo[3] != "" {
		name += ".dirty"
	}
	return name
}

// Commit returns the commit that was built, followed by "+changes" if the working tree had any, or "unknown" for
// builds outside a repository.
func Commit() string {
	info, ok := debug.ReadBuildInfo()
	if !ok {
		return "unknown"
	}
	return commitOf(info.Settings)
}

func commitOf(settings []debug.BuildSetting) string {
	commit, changes := "unknown", ""
	for _, s := range settings {
		switch {
		case s.Key == "vcs.revision" && s.Value != "":
			commit = s.Value
		case s.Key == "vcs.modified" && s.Value == "true":
			changes = "+changes"
		}
	}
	return commit + changes
}

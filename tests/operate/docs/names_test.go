package docs

import (
	"io/fs"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/protocol"
)

// checkMentions reports each match of pattern in the manual for which exists is false.
func checkMentions(t *testing.T, pattern string, exists func(match []string) bool) {
	t.Helper()
	re := regexp.MustCompile(pattern)
	found := false
	for name, p := range manual(t) {
		for _, m := range re.FindAllStringSubmatch(p.text, -1) {
			found = true
			if !exists(m) {
				t.Errorf("%s mentions %s, which does not exist", name, m[0])
			}
		}
	}
	if !found {
		t.Errorf("no page matches %s", pattern)
	}
}

// Pages refer to code as `dir/file.go` or `dir/file.go: function`.
func TestManual_SourcePathsExist(t *testing.T) {
	const dirs = "bench|client|cmd|deploy|engine|internal|net|protocol|ring|tests|tools|wal"
	checkMentions(t, "`((?:"+dirs+`)(?:/\w[\w.-]*)+)(?:: (\w+))?`+"`", func(m []string) bool {
		if m[2] == "" {
			_, err := fs.Stat(repo, m[1])
			return err == nil
		}
		source, err := fs.ReadFile(repo, m[1])
		return err == nil && regexp.MustCompile(`(?m)^func (\(.*?\) )?`+m[2]+`\(`).Match(source)
	})
}

func TestManual_TestNamesExist(t *testing.T) {
	var tests []string
	declaration := regexp.MustCompile(`\nfunc (Test\w+)\(`)
	for _, source := range readFiles(t, ".", func(name string) bool { return strings.HasSuffix(name, "_test.go") }) {
		for _, m := range declaration.FindAllStringSubmatch(source, -1) {
			tests = append(tests, m[1])
		}
	}
	checkMentions(t, "`(Test\\w+)(\\*)?`", func(m []string) bool {
		return slices.ContainsFunc(tests, func(name string) bool { return name == m[1] || (m[2] == "*" && strings.HasPrefix(name, m[1])) })
	})
}

func TestManual_EventIDsExist(t *testing.T) {
	checkMentions(t, `\bevent=(\w+\.\w+)`, func(m []string) bool { return logevent.ID(m[1]).Meaning() != "" })
}

func TestManual_ErrorCodesMatchTheirNames(t *testing.T) {
	checkMentions(t, "(?:([A-Z_]{5,})\\s\\()?`0x([0-9A-F]{4})`", func(m []string) bool {
		n, err := strconv.ParseUint(m[2], 16, 16)
		code := protocol.ErrorCode(n)
		return err == nil && code.Known() && (m[1] == "" || m[1] == code.Name())
	})
}

// The metrics reference is generated from the broker's collectors.
func TestManual_MetricsExist(t *testing.T) {
	reference := manual(t)["docs/reference/metrics.md"].text
	checkMentions(t, "`mortarmq_\\w+`", func(m []string) bool { return strings.Contains(reference, m[0]) })
}

func TestManual_MakeTargetsExist(t *testing.T) {
	makefile, err := fs.ReadFile(repo, "Makefile")
	if err != nil {
		t.Fatal(err)
	}
	checkMentions(t, "`make ([a-z-]+)", func(m []string) bool { return strings.Contains(string(makefile), "\n"+m[1]+":") })
}

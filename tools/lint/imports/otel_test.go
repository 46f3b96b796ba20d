package imports

import (
	"strings"
	"testing"
)

// The check includes indirect dependencies, since gRPC and etcd have packages that use OpenTelemetry.
func TestImports_OnlyMortarotelLinksOpenTelemetry(t *testing.T) {
	list(t) // so that Go repeats the test after a change
	out := goList(t, nil, "-f", `{{.ImportPath}} {{join .Deps " "}}`, module+"...")
	checked := map[string]bool{}
	for line := range strings.Lines(string(out)) {
		path, deps, _ := strings.Cut(line, " ")
		name := strings.TrimPrefix(path, module)
		checked[name] = true
		if want := name == "client/mortarotel"; strings.Contains(deps, "go.opentelemetry.io/") != want {
			t.Errorf("%s links OpenTelemetry: %v, want %v", name, !want, want)
		}
		if strings.Contains(deps, "go.opentelemetry.io/otel/sdk") {
			t.Errorf("%s links OpenTelemetry's SDK, which is the application's choice", name)
		}
	}
	for _, name := range []string{"cmd/mortard", "cmd/mortarmq", "cmd/mortarctl", "client", "client/mortarotel"} {
		if !checked[name] {
			t.Errorf("%s was not checked", name)
		}
	}
}

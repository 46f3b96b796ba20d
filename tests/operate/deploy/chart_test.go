//go:build interop

package deploy

import (
	"cmp"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/mortarmq/mortarmq/internal/testkit/doctest"
	"github.com/mortarmq/mortarmq/internal/version"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

func helmProgram() string { return cmp.Or(os.Getenv("MORTARMQ_HELM"), "helm") }

func deployPath(t *testing.T, name string) string {
	return filepath.Join(doctest.Root(t), "deploy", name)
}

// objects are Kubernetes objects by "Kind/name".
type objects map[string]any

func parseObjects(t *testing.T, text string) objects {
	t.Helper()
	all := objects{}
	for documents := yaml.NewDecoder(strings.NewReader(text)); ; {
		var object any
		err := documents.Decode(&object)
		if errors.Is(err, io.EOF) {
			return all
		}
		check(t, err)
		if object != nil {
			all[fmt.Sprint(field(object, "kind"), "/", field(object, "metadata", "name"))] = object
		}
	}
}

// field follows keys and indexes, and returns nil if one is missing.
func field(value any, path ...any) any {
	for _, step := range path {
		switch step := step.(type) {
		case string:
			object, _ := value.(map[string]any)
			value = object[step]
		case int:
			list, _ := value.([]any)
			if step >= len(list) {
				return nil
			}
			value = list[step]
		}
	}
	return value
}

// secret returns a decoded value of a Secret.
func (o objects) secret(t *testing.T, name, key string) string {
	t.Helper()
	value, err := base64.StdEncoding.DecodeString(fmt.Sprint(field(o["Secret/"+name], "data", key)))
	check(t, err)
	return string(value)
}

// helm runs a command on the chart with an image and with values in YAML.
func helm(t *testing.T, values string, command ...string) (stdout, stderr string, code int) {
	args := append(command, deployPath(t, "helm"), "--namespace", "mortarmq", "--set", "image=mortarmq", "--values", "-")
	return site.Run(t, values, helmProgram(), args...)
}

func render(t *testing.T, values string) objects {
	t.Helper()
	stdout, stderr, code := helm(t, values, "template", "mortarmq")
	if code != 0 {
		t.Fatalf("helm template: %s", stderr)
	}
	return parseObjects(t, stdout)
}

// podFiles is a directory that stands in for a pod's file system.
type podFiles string

func (p podFiles) write(t *testing.T, name string, text any) string {
	path := filepath.Join(string(p), name)
	check(t, os.MkdirAll(filepath.Dir(path), 0o700))
	check(t, os.WriteFile(path, fmt.Append(nil, text), 0o600))
	return path
}

// localize moves the paths of a configuration into the directory.
func (p podFiles) localize(config any) string {
	return strings.NewReplacer(`"/etc/`, `"`+string(p)+`/etc/`, `"/var/`, `"`+string(p)+`/var/`).Replace(config.(string))
}

// mountSecrets writes the Secrets that a broker's pod mounts.
func mountSecrets(t *testing.T, o objects) podFiles {
	t.Helper()
	files := podFiles(t.TempDir())
	pod := field(o["StatefulSet/mortarmq"], "spec", "template", "spec")
	mountPaths := map[any]any{}
	for _, mount := range field(pod, "containers", 0, "volumeMounts").([]any) {
		mountPaths[field(mount, "name")] = field(mount, "mountPath")
	}
	for _, volume := range field(pod, "volumes").([]any) {
		name, _ := field(volume, "secret", "secretName").(string)
		data, _ := field(o["Secret/"+name], "data").(map[string]any)
		for key := range data {
			files.write(t, fmt.Sprint(mountPaths[field(volume, "name")], "/", key), o.secret(t, name, key))
		}
	}
	return files
}

// checkConfigurations has mortard check what each pod and the hook would read.
func checkConfigurations(t *testing.T, o objects) {
	t.Helper()
	files := mountSecrets(t, o)
	write := func(name string, text any) string { return files.write(t, name, text) }
	file := write("mortard.json", files.localize(field(o["ConfigMap/mortarmq"], "data", "mortard.json")))
	for node := range field(o["StatefulSet/mortarmq"], "spec", "replicas").(int) {
		mustRun(t, exec.Command(site.Mortard(), "--config", file, "--node-id", fmt.Sprint(node), "--check-config"))
	}

	input := func(key string) string { return write(key, files.localize(o.secret(t, "mortarmq-hooks", key))) }
	mustRun(t, exec.Command(site.Mortard(), "--config", input("config"), "--check-config"))
	cli := site.Program(t, "mortarmq")
	mustRun(t, exec.Command(cli, "auth", "check", input("users")))
	mustRun(t, exec.Command(cli, "apply", "--check", input("topics")))
}

func TestInteropChart_LintsAndRendersValidConfigurations(t *testing.T) {
	example, err := os.ReadFile(deployPath(t, "helm/examples/values.yaml"))
	check(t, err)
	for name, values := range map[string]string{
		"default":    "{}",
		"example":    string(example),
		"empty keys": "{users: null, config: null, topics: null, podLabels: null, podAnnotations: null}",
		// What --reuse-values lacks after an upgrade from an earlier chart.
		"missing keys": `{serviceAccount: null, rbac: null, jobs: null, service: null, affinity: null, commonLabels: null,
			clusterDomain: null, topologySpreadConstraints: null, backup: {enabled: true, keep: null}}`,
		"standalone": "{standalone: true, externalKafka: {hosts: [mq.example]}}",
		"writer":     "{backup: {enabled: true, follow: true, url: 's3://mq/site', existingSecret: s3}}",
		"no backups": "{backup: {enabled: false, follow: true, url: 's3://mq/site'}}",
		"plain":      "{tls: {enabled: false}, listeners: {kafka: false, websocket: false, rocketmq: false}}",
		"options": `{shards: 2, ioUring: {enabled: true}, backup: {enabled: true},
			externalKafka: {hosts: [a.example, b.example, c.example]},
			monitoring: {serviceMonitor: true, rules: true, dashboard: true},
			config: {segment_max_bytes: 134217728, leader_priority: [2], metrics_enabled: false, tls_optional: true,
				kafka_auto_create: true, delivery_lease_ms: 2m, log_format: json}}`,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			if stdout, _, code := helm(t, values, "lint", "--strict"); code != 0 {
				t.Errorf("helm lint: %s", stdout)
			}
			checkConfigurations(t, install(t, values))
		})
	}
}

func TestInteropChart_WrongValuesNameTheirKey(t *testing.T) {
	t.Parallel()
	for values, key := range map[string]string{
		"replicas: 5":                         "replicas",
		"shards: 65":                          "shards",
		"storage: {size: big}":                "storage/size",
		"tls: {enable: false}":                "enable",
		"config: {data_dir: /tmp}":            "config/data_dir",
		"config: {peer_tls: false}":           "config/peer_tls",
		"config: {log_format: xml}":           "config/log_format",
		"users: {shop: {publish: orders}}":    "users/shop/publish",
		"users: {shop: {token: abc}}":         "token",
		"users: {admin: {}}":                  "users/admin",
		"users: {A_B: {}}":                    "A_B",
		"topics: {orders: {partitions: 0}}":   "topics/orders/partitions",
		"backup: {directory: ../up}":          "backup/directory",
		"externalKafka: {hosts: [a.example]}": "externalKafka.hosts",
		"antiAffinity: null":                  "antiAffinity",
		"upgrade: null":                       "upgrade",
		"config: {tls_optional: maybe}":       "config/tls_optional",
		"users: {shop: {scram: []}}":          "users/shop/scram",
		"resources: {limits: {memory: 512m}}": "resources/limits/memory",
		"backup: {url: 's3://a:b@mq/site'}":   "backup/url",
		"backup: {url: 'gs://mq'}":            "backup/url",
		"backup: {keep: long}":                "backup/keep",
		"restore: {at: yesterday}":            "restore/at",
		"restore: {mode: take-over}":          "restore.from",
		"rbac: {create: false}":               "serviceAccount.name",
		"affinity: {nodeAfinity: {}}":         "nodeAfinity",
		"restore: {from: old}":                "backup.enabled",
		"backup: {follow: true}":              "backup.enabled",
		"backup: {url: 's3://mq'}":            "backup.enabled",
		"backup: {existingClaim: a}":          "backup.enabled",

		"{restore: {from: first}, backup: {enabled: true}}":       "backup.directory",
		"{ioUring: {enabled: true}, config: {io_backend: pread}}": "config.io_backend",
		"tls: {existingSecret: a, issuer: {name: b}}":             "tls.issuer",
		"{auth: {existingSecret: a}, users: {shop: {}}}":          "auth.existingSecret",

		"backup: {enabled: true, url: 's3://mq', existingClaim: a}":                                 "exclude each other",
		"{restore: {from: old}, backup: {enabled: true, follow: true}}":                             "restore.at",
		"{restore: {from: old, mode: follow, at: '2030-01-31T12:00:00Z'}, backup: {enabled: true}}": "restore.at",
	} {
		if _, stderr, code := helm(t, values, "template", "mortarmq"); code == 0 || !strings.Contains(stderr, key) {
			t.Errorf("%s: exit code %d, want an error with %q: %s", values, code, key, stderr)
		}
	}
}

func TestInteropChart_TextStaysText(t *testing.T) {
	t.Parallel()
	const text = "{{ fail \"run\" }} $(HOME) \\ ' # é\n---\nkind: Injected"
	o := install(t, strings.ReplaceAll(`{tls: {enabled: false}, podAnnotations: {note: TEXT}, config: {_comment: TEXT},
		ioUring: {enabled: true, profile: TEXT}, users: {shop: {description: TEXT}}, topics: {t: {groups: {TEXT: {}}}}}`,
		"TEXT", toJSON(t, text)))
	inJSON := func(document any, path ...any) any {
		var value any
		check(t, json.Unmarshal([]byte(document.(string)), &value))
		return field(value, path...)
	}
	pod := field(o["StatefulSet/mortarmq"], "spec", "template")
	for i, got := range []any{
		field(pod, "metadata", "annotations", "note"),
		field(pod, "spec", "containers", 0, "securityContext", "seccompProfile", "localhostProfile"),
		inJSON(field(o["ConfigMap/mortarmq"], "data", "mortard.json"), "_comment"),
		inJSON(o.secret(t, "mortarmq-auth", "users.json"), "users", 2, "description"),
	} {
		if got != text {
			t.Errorf("text %d has become %q", i, got)
		}
	}
	topics := field(o["Job/mortarmq-apply"], "spec", "template", "metadata", "annotations", "mortarmq.dev/topics")
	if inJSON(topics, "topics", "t", "groups", text) == nil {
		t.Errorf("the topics have become %s", topics)
	}
}

func TestInteropChart_ArchiveHasItsImageTheRulesAndTheDashboard(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	script := filepath.Join(doctest.Root(t), "tools", "release", "package-chart")
	mustRun(t, exec.Command(script, helmProgram(), dir, "v1.2.3", "a/b:c"))
	o := parseObjects(t, mustRun(t, exec.Command(helmProgram(), "template", "mortarmq", dir+"/mortarmq-1.2.3.tgz",
		"--set", "monitoring.rules=true,monitoring.dashboard=true")))
	if image := field(o["StatefulSet/mortarmq"], "spec", "template", "spec", "containers", 0, "image"); image != "a/b:c" {
		t.Errorf("the image is %v", image)
	}
	var rules any
	check(t, yaml.Unmarshal([]byte(readDeployFile(t, "prometheus/alerts.yml")), &rules))
	groups := field(o["PrometheusRule/mortarmq"], "spec", "groups").([]any)
	if toJSON(t, groups[:len(groups)-1]) != toJSON(t, field(rules, "groups")) { // the last is the release's own
		t.Error("the rules differ from alerts.yml")
	}
	if field(o["ConfigMap/mortarmq-dashboard"], "data", "mortarmq.json") != readDeployFile(t, "grafana/mortarmq.json") {
		t.Error("the dashboard differs from mortarmq.json")
	}
	versions := "version: " + version.Next[1:] + "\nappVersion: " + version.Next + "\n"
	if !strings.Contains(readDeployFile(t, "helm/Chart.yaml"), versions) {
		t.Errorf("Chart.yaml does not have the version %s", version.Next)
	}
}

func TestInteropChart_MarksBatchGroups(t *testing.T) {
	t.Parallel()
	o := parseObjects(t, mustRun(t, exec.Command(helmProgram(), "template", "mortarmq", deployPath(t, "helm"),
		"--set", "image=a/b:c,monitoring.rules=true", "--set-json", `monitoring.batchGroups=["nightly-.*", "a\\.b"]`)))
	spec := field(o["PrometheusRule/mortarmq"], "spec")
	want := `group by (group) ({__name__=~"mortarmq_(kafka_)?group_lag", group=~"nightly-.*|a\\.b"})`
	if rule := field(spec, "groups", 0, "rules", 0); field(rule, "record") != "mortarmq:batch_group" || field(rule, "expr") != want {
		t.Errorf("the first rule is %v", rule)
	}
	promtool := exec.Command("promtool", "check", "rules", "/dev/stdin")
	promtool.Stdin = strings.NewReader(toJSON(t, spec))
	mustRun(t, promtool)
}

func readDeployFile(t *testing.T, name string) string {
	text, err := os.ReadFile(deployPath(t, name))
	check(t, err)
	return string(text)
}

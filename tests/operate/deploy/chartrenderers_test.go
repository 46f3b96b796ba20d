//go:build interop

package deploy

import (
	"fmt"
	"maps"
	"os/exec"
	"strings"
	"testing"
)

// everyPod are values that together render each of the chart's pods.
var everyPod = []string{
	"backup: {enabled: true}\ntopics: {t: {}}\nusers: {shop: {}}\n",
	"backup: {enabled: true, follow: true}\n",
	"backup: {enabled: true}\nrestore: {from: old}\n",
	"backup: {enabled: true}\nrestore: {from: old, mode: follow}\n",
}

// renderEveryPod returns the objects of everyPod with further values.
func renderEveryPod(t *testing.T, values string) objects {
	all := objects{}
	for _, base := range everyPod {
		maps.Copy(all, render(t, base+values))
	}
	return all
}

// pods returns the pods and the templates of pods, by their owners' names.
func (o objects) pods() objects {
	pods := objects{}
	for name, object := range o {
		for _, pod := range []any{object, field(object, "spec", "template"), field(object, "spec", "jobTemplate", "spec", "template")} {
			if field(pod, "spec", "containers") != nil {
				pods[name] = pod
			}
		}
	}
	return pods
}

func TestInteropChart_RendersTheSameEachTimeAndOnTheOldestKubernetes(t *testing.T) {
	t.Parallel()
	for _, values := range everyPod {
		want, _, _ := helm(t, values, "template", "mortarmq")
		got, stderr, code := helm(t, values, "template", "mortarmq", "--is-upgrade", "--kube-version", "1.28.0")
		if code != 0 || got != want {
			t.Errorf("with %q, an upgrade on 1.28 differs from an install: %s", values, stderr)
		}
	}
	if _, stderr, code := helm(t, "{}", "template", "mortarmq", "--kube-version", "1.27.9"); code == 0 {
		t.Errorf("the chart accepts an older version: %s", stderr)
	}
	stop := field(render(t, "{}").pods()["StatefulSet/mortarmq"], "spec", "containers", 0, "lifecycle", "preStop")
	if !strings.Contains(fmt.Sprint(stop), "--min-uptime 35s") {
		t.Errorf("a stopping pod does not keep the pause itself: %v", stop)
	}
}

func TestInteropChart_ArgoCDPrunesNothingThatHelmKeeps(t *testing.T) {
	t.Parallel()
	o := newKubernetes(t).prepare(render(t, "{}"))
	maps.Copy(o, renderEveryPod(t, ""))
	for name, object := range o {
		annotation := func(key string) any { return field(object, "metadata", "annotations", key) }
		isState := strings.HasPrefix(name, "PersistentVolumeClaim/") || name == "ConfigMap/mortarmq-volumes" ||
			(strings.HasPrefix(name, "Secret/") && annotation("helm.sh/hook") == nil)
		isKept := annotation("helm.sh/resource-policy") == "keep"
		if isKept != isState || isKept != strings.Contains(fmt.Sprint(annotation("argocd.argoproj.io/sync-options")), "Prune=false") {
			t.Errorf("%s has the annotations %v", name, field(object, "metadata", "annotations"))
		}
	}
}

func TestInteropChart_ValuesReachEveryPod(t *testing.T) {
	t.Parallel()
	o := renderEveryPod(t, `
commonLabels: {team: a}
serviceAccount: {name: own}
podSecurityContext: {runAsNonRoot: true}
securityContext: {privileged: false}
affinity: {nodeAffinity: {preferredDuringSchedulingIgnoredDuringExecution: [{weight: 1}]}}
topologySpreadConstraints: [{topologyKey: zone, minDomains: 3}]
jobs: {podLabels: {mesh: none}, podAnnotations: {mesh: none}}`)
	for name, object := range o {
		if field(object, "metadata", "labels", "team") != "a" || field(object, "metadata", "namespace") != "mortarmq" {
			t.Errorf("%s has the metadata %v", name, field(object, "metadata"))
		}
	}
	pods := o.pods()
	if len(pods) != 17 {
		t.Errorf("there are %d pods", len(pods))
	}
	for name, pod := range pods {
		got := leaves("", pod)
		want := map[string]any{
			".metadata.labels.team": "a", ".metadata.labels.mesh": "none", ".metadata.annotations.mesh": "none",
			".spec.serviceAccountName": "own", ".spec.securityContext.runAsNonRoot": true, ".spec.securityContext.runAsUser": nil,
			".spec.affinity.nodeAffinity.preferredDuringSchedulingIgnoredDuringExecution[0].weight": 1,
		}
		want[fmt.Sprintf(".spec.containers[%s].securityContext.privileged", field(pod, "spec", "containers", 0, "name"))] = false
		isBroker := name == "StatefulSet/mortarmq"
		if isBroker {
			want[".metadata.labels.mesh"], want[".metadata.annotations.mesh"] = nil, nil
		}
		if isBroker || field(pod, "spec", "containers", 0, "name") == "restore" {
			const own, spread = "app.kubernetes.io/name", ".spec.topologySpreadConstraints[0]."
			want[spread+"minDomains"] = 3
			want[spread+"labelSelector.matchLabels."+own] = field(pod, "metadata", "labels", own)
			want[".spec.affinity.podAntiAffinity.requiredDuringSchedulingIgnoredDuringExecution[0].topologyKey"] = "kubernetes.io/hostname"
		}
		for path, value := range want {
			if got[path] != value {
				t.Errorf("%s: %s is %v, want %v", name, path, got[path], value)
			}
		}
	}
}

func TestInteropChart_TheStoresCAReachesEveryPodThatUsesTheBackup(t *testing.T) {
	t.Parallel()
	for _, url := range []string{"", "s3://bucket"} {
		all := objects{}
		for _, base := range everyPod {
			maps.Copy(all, render(t, strings.Replace(base, "backup: {", fmt.Sprintf(`backup: {url: %q, existingSecret: store,
  extraVolumes: [{name: ca, configMap: {name: company}}], extraVolumeMounts: [{name: ca, mountPath: /ca}], `, url), 1)))
		}
		users := 0
		for name, pod := range all.pods() {
			container := field(pod, "spec", "containers", 0)
			usesStore := field(container, "envFrom") != nil
			hasVolume := strings.Contains(fmt.Sprint(field(pod, "spec", "volumes")), "configMap:map[name:company] name:ca")
			hasMount := strings.Contains(fmt.Sprint(field(container, "volumeMounts")), "mountPath:/ca name:ca")
			if hasVolume != usesStore || hasMount != usesStore {
				t.Errorf("with the URL %q, %s has the spec %v", url, name, field(pod, "spec"))
			}
			if usesStore {
				users++
			}
		}
		if users != 10 { // two CronJobs, the writer, the check, three restores and three standbys
			t.Errorf("with the URL %q, %d pods use the store", url, users)
		}
	}
}

func TestInteropChart_NoPodStartsBeforeItsServiceAccount(t *testing.T) {
	t.Parallel()
	o := render(t, everyPod[0]+"serviceAccount: {create: true}")
	runsFirst := func(name string) bool {
		return strings.HasPrefix(fmt.Sprint(field(o[name], "metadata", "annotations", "helm.sh/hook")), "pre-")
	}
	for name, pod := range o.pods() {
		account := fmt.Sprint("ServiceAccount/", field(pod, "spec", "serviceAccountName"))
		if o[account] == nil || runsFirst(account) != runsFirst(name) {
			t.Errorf("%s runs without its %s", name, account)
		}
	}
}

func TestInteropChart_IsADependency(t *testing.T) {
	t.Parallel()
	parent := podFiles(t.TempDir())
	parent.write(t, "Chart.yaml", fmt.Sprintf(`{apiVersion: v2, name: shop, version: 1.0.0, dependencies: [
		{name: mortarmq, version: "*", repository: %[1]q, condition: mortarmq.enabled},
		{name: mortarmq, version: "*", repository: %[1]q, alias: second}]}`, "file://"+deployPath(t, "helm")))
	parent.write(t, "values.yaml", `
global: {imageRegistry: registry.example, imagePullSecrets: [login], other: {key: 1}}
mortarmq: {enabled: true, image: "mortarmq:1", monitoring: {rules: true, dashboard: true}}
second: {image: "other.example/mortarmq:1", nameOverride: second, imagePullSecrets: [{name: login}]}`)
	mustRun(t, exec.Command(helmProgram(), "dependency", "build", "--skip-refresh", string(parent)))
	text := mustRun(t, exec.Command(helmProgram(), "template", "shop", string(parent)))
	o := parseObjects(t, text)
	if rendered := strings.Count(text, "\n# Source: "); len(o) != rendered || o["PrometheusRule/shop-mortarmq"] == nil {
		t.Errorf("%d objects have %d names, or the rules are missing", rendered, len(o))
	}
	for name, pod := range o.pods() {
		want := "registry.example/mortarmq:1 [map[name:login]]"
		if strings.Contains(name, "/shop-second") {
			want = "other.example/mortarmq:1 [map[name:login]]"
		}
		if got := fmt.Sprintf("%v %v", field(pod, "spec", "containers", 0, "image"), field(pod, "spec", "imagePullSecrets")); got != want {
			t.Errorf("%s pulls %s, want %s", name, got, want)
		}
	}
}

func TestInteropChart_TheBackupsVolumeFitsTheBrokers(t *testing.T) {
	t.Parallel()
	for values, want := range map[string]string{
		"}, storage: {size: 500Gi}": "1000Gi", "}, storage: {size: 1Ti}": "2Ti", "}, standalone: true": "100Gi",
		", size: 30Gi}": "30Gi",
	} {
		claim := render(t, "{backup: {enabled: true"+values+"}")["PersistentVolumeClaim/mortarmq-backup"]
		if got := field(claim, "spec", "resources", "requests", "storage"); got != want {
			t.Errorf("with %s, the claim has %v, want %s", values, got, want)
		}
	}
}

func TestInteropChart_AMissingPodRaisesAnAlert(t *testing.T) {
	t.Parallel()
	files := podFiles(t.TempDir())
	rules := field(render(t, "monitoring: {rules: true}")["PrometheusRule/mortarmq"], "spec")
	files.write(t, "rules.json", toJSON(t, rules))
	mustRun(t, exec.Command("promtool", "test", "rules", files.write(t, "test.yaml", `
rule_files: [rules.json]
tests:
  - interval: 1m
    input_series:
      - {series: 'up{namespace="mortarmq", pod="mortarmq-0"}', values: 1x20}
      - {series: 'up{namespace="mortarmq", pod="mortarmq-1"}', values: 1 stale _ 1x17}
      - {series: 'up{namespace="mortarmq", pod="mortarmq-2"}', values: 1x9 stale}
      - {series: 'up{namespace="other", pod="mortarmq-2"}', values: 1x20}
    alert_rule_test:
      - {eval_time: 9m, alertname: MortarMQTargetMissing}
      - eval_time: 16m
        alertname: MortarMQTargetMissing
        exp_alerts:
          - exp_labels: {severity: critical, release: mortarmq, namespace: mortarmq, pod: mortarmq-2}
            exp_annotations:
              summary: Prometheus has no target for mortarmq-2 in mortarmq; check that its pod exists and is scheduled
`)))
	for values, want := range map[string]int{everyPod[2]: 0, everyPod[3]: 3} {
		rules := render(t, values+"monitoring: {rules: true}")["PrometheusRule/mortarmq"]
		if got := strings.Count(fmt.Sprint(rules), `absent(up{namespace="mortarmq"`); got != want {
			t.Errorf("with %q, %d pods are expected, want %d", values, got, want)
		}
	}
}

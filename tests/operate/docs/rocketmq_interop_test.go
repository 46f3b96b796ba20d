//go:build interop

package docs

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/jvm"
	"github.com/mortarmq/mortarmq/tests/harness/rocketclients"
)

// The installation is the only step that is not run, since there is no network. It must name what is installed instead.
func TestInteropQuickStarts_WorkersRunAsWritten(t *testing.T) {
	kafkaJars(t)
	clients := rocketclients.InNamespace(t)
	if clients == nil {
		return
	}
	for name, install := range map[string]func(*testing.T, *shell, *rocketclients.Clients){
		"docs/clients/java.md":   installJava,
		"docs/clients/python.md": installPython,
	} {
		if !slices.Contains(needNamespace, name) {
			t.Errorf("%s would also run outside the namespace", name)
		}
		t.Run(filepath.Base(name), func(t *testing.T) {
			t.Parallel()
			s := withBroker(t)
			s.env = append(s.env, "HOME="+s.dir)
			install(t, s, clients)
			s.run(t, manual(t)[name].blocks)
		})
	}
}

func TestInteropQuickStarts_HTTPWorkerRunsAsWritten(t *testing.T) {
	t.Parallel()
	for _, name := range needJQ {
		withBroker(t).run(t, manual(t)[name].blocks)
	}
}

// installJava provides RocketMQ's client in jars, and the dependencies of the page's POM in lib.
func installJava(t *testing.T, s *shell, clients *rocketclients.Clients) {
	p, jars := manual(t)["docs/clients/java.md"], filepath.Join(clients.Dir, "jars")
	installed(t, blockWith(t, p, "rocketmqs-client", "mvn"), jars+"/rocketmq-client-java-VERSION.jar")
	harness.Check(t, os.Symlink(jars, filepath.Join(s.dir, "jars")))

	lib, kafka := filepath.Join(s.dir, "lib"), kafkaJars(t)
	harness.Check(t, os.Mkdir(lib, 0o700))
	var needed []string
	for _, dependency := range strings.Split(blockWith(t, p, "java", "<project>"), "<dependency>")[1:] {
		artifact := regexp.MustCompile(`<artifactId>(.*)<`).FindStringSubmatch(dependency)[1]
		needed = append(needed, installed(t, dependency, filepath.Join(kafka, artifact+"-VERSION.jar")))
	}
	// Maven also copies what those depend on. The client loads its compression libraries only when it needs them.
	api, _ := filepath.Glob(filepath.Join(kafka, "slf4j-api-*.jar"))
	for _, jar := range append(needed, api...) {
		harness.Check(t, os.Symlink(jar, filepath.Join(lib, filepath.Base(jar))))
	}
	s.env = append(s.env, "JAVA_TOOL_OPTIONS=-XX:TieredStopAtLevel=1 -XX:+UseSerialGC -Duser.home="+s.dir)
}

// kafkaJars returns the directory of Apache Kafka's jars. The first call on a machine downloads them, so a test calls
// it before it enters its namespace.
func kafkaJars(t *testing.T) string {
	t.Helper()
	classpath, err := jvm.Classpath()
	harness.Check(t, err)
	return filepath.Dir(classpath)
}

// installPython provides a venv with RocketMQ's client, which also sees the confluent-kafka of tools/deps/interop-deps.
func installPython(t *testing.T, s *shell, clients *rocketclients.Clients) {
	p, venv := manual(t)["docs/clients/python.md"], filepath.Join(clients.Dir, "venv")
	kafkaVenv, err := filepath.Abs(filepath.Join(root, ".bin", "librdkafka"))
	harness.Check(t, err)
	const packages = "/lib/*/site-packages/"
	installed(t, blockWith(t, p, "rocketmqs-client", "pip"), venv+packages+"rocketmq_python_client-VERSION.dist-info")
	kafka := installed(t, blockWith(t, p, "python", "pip"), kafkaVenv+packages+"confluent_kafka-VERSION.dist-info")
	harness.Check(t, os.Symlink(venv, filepath.Join(s.dir, "venv")))
	s.env = append(s.env, "PYTHONPATH="+filepath.Dir(kafka))
}

// installed returns the file that matches a pattern, with the version that a page's commands install in place of
// VERSION.
func installed(t *testing.T, commands, pattern string) string {
	t.Helper()
	version := regexp.MustCompile(`\d+\.\d+\.\d+`).FindString(commands)
	found, _ := filepath.Glob(strings.Replace(pattern, "VERSION", version, 1))
	if len(found) != 1 {
		t.Fatalf("the page installs version %q, which is not the tested one: %s", version, pattern)
	}
	return found[0]
}

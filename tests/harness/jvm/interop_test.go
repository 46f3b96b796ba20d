//go:build interop

package jvm

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func compileMain(t *testing.T, body string) (Program, error) {
	t.Helper()
	source := filepath.Join(t.TempDir(), "Probe.java")
	text := "public class Probe { public static void main(String[] args) { " + body + " } }"
	if err := os.WriteFile(source, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return Compile(t.Context(), source)
}

func TestInteropCompiledProgramUsesKafkasLibraries(t *testing.T) {
	p, err := compileMain(t, `System.out.print(new org.apache.kafka.common.TopicPartition(args[0], 1));`)
	if err != nil {
		t.Fatal(err)
	}
	if out, err := p.Output(t.Context(), "orders"); err != nil || out != "orders-1" {
		t.Fatalf("got %q, %v; want orders-1", out, err)
	}
}

func TestInteropCompileRefusesAWarning(t *testing.T) {
	if _, err := compileMain(t, `java.util.List raw = null;`); err == nil || !strings.Contains(err.Error(), "rawtypes") {
		t.Fatalf("got %v, want javac's warning about a raw type", err)
	}
}

package config

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"
	"unicode/utf16"

	"github.com/mortarmq/mortarmq/internal/testkit/fixture"
	"github.com/mortarmq/mortarmq/internal/testkit/testca"
	"github.com/mortarmq/mortarmq/internal/textio"
)

// savedAs returns text in the forms in which editors and shells save it.
func savedAs(text string) map[string]string {
	crlf := strings.ReplaceAll(text, "\n", "\r\n")
	wide := func(order binary.ByteOrder) string {
		b, _ := binary.Append(nil, order, utf16.Encode([]rune("\ufeff"+crlf)))
		return string(b)
	}
	return map[string]string{"BOM": "\ufeff" + text, "CRLF": crlf, "UTF-16LE": wide(binary.LittleEndian), "UTF-16BE": wide(binary.BigEndian)}
}

func TestInput_TypedValuesMeanTheSameInFlagsVariablesAndJSON(t *testing.T) {
	for _, c := range []struct{ key, text, want, problem string }{
		{key: "delivery_lease_ms", text: "30s", want: "30000"},
		{key: "delivery_lease_ms", text: "1500\r", want: "1500"},
		{key: "delivery_lease_ms", text: "010", want: "10"},
		{key: "dlq_retention_ms", text: "1d12h", want: "129600000"},
		{key: "cpu_latency_us", text: "2ms", want: "2000"},
		{key: "cpu_latency_us", text: "-1", want: "-1"},
		{key: "segment_max_bytes", text: "32MiB", want: "33554432"},
		{key: "segment_max_bytes", text: "+65536", want: "65536"},
		{key: "scrub_bytes_per_second", text: "1 MB/s", want: "1000000"},
		{key: "log_level", text: "INFO", want: "INFO"},
		{key: "log_level", text: "Warning", want: "Warning"},
		{key: "dlq_retention_ms", text: "500us", problem: "multiple of 1ms"},
		{key: "delivery_lease_ms", text: "64MiB", problem: "such as 30s"},
		{key: "memory_bytes", text: "512M", problem: "ambiguous"},
		{key: "memory_bytes", text: "9000PiB", problem: "too large"},
	} {
		s := &settings[slices.Index(settingKeys(), c.key)]
		for from, in := range map[string]struct{ args, environ []string }{
			"flag":     {args: []string{"--" + s.flag(), c.text}},
			"variable": {environ: env(s.variable(), c.text)},
			"file":     {args: []string{"--config", fixture.File(t, "mortard.json", fmt.Sprintf(`{"listen_client": "127.0.0.1:1", %q: %q}`, c.key, c.text))}},
		} {
			inv, err := Parse(in.args, in.environ, io.Discard)
			if err != nil {
				if c.problem == "" || !strings.Contains(err.Error(), c.problem) || !strings.Contains(err.Error(), c.key) {
					t.Errorf("%s %+v: %v", from, c, err)
				}
			} else if got := display(s.field(&inv.Config)); got != c.want {
				t.Errorf("%s %+v: got %s", from, c, got)
			}
		}
	}
}

func TestInput_ListsMayBeJSON(t *testing.T) {
	inv, err := Parse([]string{"--ws-origins", `["http://[::1]", "*"]`}, nil, io.Discard)
	if err != nil || !slices.Equal(inv.Config.WSOrigins, []string{"http://[::1]", "*"}) {
		t.Errorf("%+v, %v", inv, err)
	}
}

func TestSettings_StatedRangesAreEnforced(t *testing.T) {
	stated := regexp.MustCompile(`^(?:at least (\w+)|(-?\d\w*) to (\w+))`)
	for _, s := range settings {
		if _, wide := s.field(new(Config)).(*int64); wide != (s.unit() != nil) {
			t.Fatalf("%s: exactly the int64 settings must end in a unit", s.key)
		}
		m := stated.FindStringSubmatch(s.values)
		if m == nil {
			continue
		}
		for outward, bound := range map[int64]string{-1: m[1] + m[2], 1: m[3]} {
			if bound == "" {
				continue
			}
			inv, err := Parse([]string{"--" + s.flag(), bound}, nil, io.Discard)
			if err != nil {
				t.Fatalf("%s = %s: %v", s.key, bound, err)
			}
			field := reflect.ValueOf(s.field(&inv.Config)).Elem()
			field.SetInt(field.Int() + outward)
			if inv.Config.Validate() == nil {
				t.Errorf("%s = %d is accepted, but the range is %s", s.key, field.Int(), s.values)
			}
		}
	}
}

func TestInput_ConfigurationAndPEMFilesInAnyEncoding(t *testing.T) {
	ca := testca.New(t)
	cert, key := ca.Issue("broker")
	for form, text := range savedAs("{\n\"data_dir\": \"/données\"\n}\n") {
		args := []string{"--config", fixture.File(t, "mortard.json", text)}
		for name, path := range map[string]string{"--tls-cert-file": cert, "--tls-key-file": key, "--tls-client-ca-file": ca.File} {
			pem, err := os.ReadFile(path)
			if err != nil {
				t.Fatal(err)
			}
			args = append(args, name, fixture.File(t, "mortard.json", savedAs(string(pem))[form]))
		}
		if inv, err := Parse(args, nil, io.Discard); err != nil || inv.Config.DataDir != "/données" {
			t.Errorf("%s: %+v, %v", form, inv, err)
		}
	}
}

func TestInput_PeerSecretKeepsItsBytesAndNamesWhatAnEditorAdded(t *testing.T) {
	const secret = "0123456789abcdef0123"
	wide := savedAs(secret)["UTF-16LE"]
	for _, c := range []struct{ file, want, warning string }{
		{"\n " + secret + " \r\n\r\n", secret, ""},
		{"\xff\xfe\x00\xd8" + secret, "\xff\xfe\x00\xd8" + secret, ""},
		{"\ufeff" + secret + "\n", "\ufeff" + secret, "byte order mark"},
		{"# prod\r\n" + secret + "\r\n", "# prod\r\n" + secret, "several lines"},
		{wide, wide, "byte order mark"},
	} {
		config := Config{PeerSecretFile: fixture.File(t, "secret", c.file)}
		if got, err := config.Secret(); err != nil || string(got) != c.want {
			t.Errorf("%q: secret %q, %v", c.file, got, err)
		}
		warning := strings.Join(config.secretWarnings(), "")
		if !strings.Contains(warning, c.warning) || (warning == "") != (c.warning == "") || strings.Contains(warning, secret) {
			t.Errorf("%q: warning %q", c.file, warning)
		}
	}
}

func TestInput_HugeFilesAreRefusedWithTheLimit(t *testing.T) {
	huge := fixture.File(t, "mortard.json", "")
	if err := os.Truncate(huge, 3<<30); err != nil {
		t.Fatal(err)
	}
	cert, key := testca.New(t).Issue("broker")
	peers, _ := json.Marshal(clusterConfig().Peers)
	for _, name := range []string{"--config", "--peer-secret-file", "--tls-cert-file", "--tls-key-file", "--tls-client-ca-file"} {
		_, err := Parse([]string{"--peers", string(peers), "--tls-cert-file", cert, "--tls-key-file", key, name, huge}, nil, io.Discard)
		if !errors.Is(err, textio.ErrTooLarge) || !strings.Contains(err.Error(), "the limit is") {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestInput_JSONMistakesAreNamedWithTheirLine(t *testing.T) {
	const head = "{\n    \"shards\": 1,\n    \"node_id\": 1,\n"
	for text, want := range map[string]string{
		"// broker\n{}":                        "line 1: .*no comments",
		head + "# note\n}":                     "line 4: .*no comments",
		head + "}":                             "line 4: .*remove the comma",
		head + `"ws_origins": ["*",]}`:         "line 4: .*remove the comma",
		head + `"log_level": “info”}`:          "line 4: .*straight double quotes",
		head + `"lease_ms": 30s}`:              "line 4: .*need double quotes",
		head + "\u00a0\"lease_ms\": 500}":      `line 4: .*U\+00A0`,
		head + strings.Repeat(`"x": 1,`, 1000): "too many problems",
	} {
		_, err := Parse([]string{"--config", fixture.File(t, "mortard.json", text)}, nil, io.Discard)
		if err == nil || !regexp.MustCompile(want).MatchString(err.Error()) {
			t.Errorf("%q: got %v, want %s", shorten(text), err, want)
		}
	}
}

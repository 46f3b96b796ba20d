package config

import (
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/internal/testkit/fixture"
)

func TestValidate_AuthFile(t *testing.T) {
	for path, want := range map[string]string{
		fixture.File(t, "secret", `{"users": []}`): "", // and it protects a public address
		fixture.File(t, "secret", `{"user": []}`):  `line 1: unknown key "user"`,
		t.TempDir():              "is not a regular file",
		t.TempDir() + "/missing": "no such file",
	} {
		c := Default()
		c.ListenClient, c.AuthFile = "0.0.0.0:7188", path
		err := c.Validate()
		if (err == nil) != (want == "") || (err != nil && !(strings.HasPrefix(err.Error(), "auth_file: ") && strings.Contains(err.Error(), want))) {
			t.Errorf("%s: got %v, want %q", path, err, want)
		}
	}
}

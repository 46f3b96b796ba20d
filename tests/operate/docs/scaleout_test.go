package docs

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/tests/harness"
)

func TestScaleOut_TheSecondClusterGetsTheFirstOnesCAAndUsers(t *testing.T) {
	t.Parallel()
	blocks := manual(t)["docs/operating/scale-out.md"].blocks
	i := slices.IndexFunc(blocks, func(b block) bool { return strings.Contains(b.code, "init --add") })
	if i < 0 {
		t.Fatal("the page no longer adds a second cluster; update this test")
	}
	s := newShell(t)
	s.env = append(s.env, "XDG_CONFIG_HOME="+s.dir) // the page saves a context
	s.run(t, []block{
		{lang: "sh", code: "mortarmq cluster init --hosts mq-1,mq-2,mq-3 --out prod --kafka\n"},
		{lang: "sh", code: blocks[i].code, line: blocks[i].line},
		{lang: "sh", code: "ls prod\n# => prod2.contexts.json\n"},
	})
	read := func(name string) []byte {
		content, err := os.ReadFile(filepath.Join(s.dir, name))
		harness.Check(t, err)
		return content
	}
	ca, roots := read("prod/ca.crt"), x509.NewCertPool()
	roots.AppendCertsFromPEM(ca)
	for _, host := range []string{"mq-4", "mq-5", "mq-6"} {
		dir := "prod/" + host
		pair, err := tls.X509KeyPair(read(dir+"/node.crt"), read(dir+"/node.key"))
		harness.Check(t, err)
		_, err = pair.Leaf.Verify(x509.VerifyOptions{Roots: roots, DNSName: host})
		harness.Check(t, err)
		if !bytes.Equal(read(dir+"/ca.crt"), ca) {
			t.Errorf("%s does not trust the first cluster's CA", host)
		}
	}
}

func TestFollowerReads_ExamplesRunAsWritten(t *testing.T) {
	t.Parallel()
	withBroker(t).run(t, manual(t)["docs/reference/follower-reads.md"].blocks)
}

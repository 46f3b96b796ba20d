package kubernetes

import (
	"strings"
	"testing"
)

func TestSoakChart_MistakesStopNoBrokerAndServeNoOldData(t *testing.T) {
	r := newRelease(t, "mistakes")
	const values = "standalone=true,backup.enabled=true,backup.schedule=@yearly,users.shop.publish={t},image=" + currentImage
	const restored = "storage.name=restored,backup.directory=second"
	r.upgrade(values)
	r.mortarmq("topics", "create", "t", "--partitions", "1")
	r.mortarmq("pub", "t", "before")

	pod := r.get("pod/mortarmq-0", ".metadata.uid")
	r.refuse("restore.from=first,"+restored, "/backup/first")
	r.refuse("tls.existingSecret=missing", `tls.existingSecret is "missing", which does not exist`)
	r.refuse("storage.size=20Gi", "storage.size is 20Gi, but was 10Gi")
	if r.get("pod/mortarmq-0", ".metadata.uid") != pod {
		t.Error("a refused upgrade has replaced the pod")
	}

	r.finalBackup("called-off")
	r.mortarmq("backup", "unfence")
	r.refuse("restore.from=first,"+restored, "does not have this backup's fence")
	r.finalBackup("final")
	r.upgrade("restore.from=first," + restored)
	r.upgrade("restore.from=")
	r.mortarmq("pub", "t", "after")
	checkMessages := func() {
		t.Helper()
		if got := strings.Fields(r.mortarmq("sub", "t", "--exit-empty")); strings.Join(got, " ") != "before after" {
			t.Errorf("the topic has %q", got)
		}
	}

	// The previous revision is the restore, whose Job now fails.
	r.run("helm", "rollback", "mortarmq")
	r.awaitNoPods("app.kubernetes.io/name=mortarmq")
	r.upgrade("restore.from=")
	checkMessages()

	r.run("helm", "uninstall", "mortarmq")
	r.refuse(values, "storage.name is data, but was restored")
	r.refuse(values+","+restored+",shards=2", "shards is 2, but was 1")
	r.refuse(values+","+restored+",restore.from=first", "a restore needs a new name")
	r.upgrade(values + "," + restored)
	checkMessages()
}

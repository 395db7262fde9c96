//go:build proof

package e2e

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"

	"resilver/cmd/resilver-lab/lab"
	"resilver/config"
	"resilver/healing/backup/store/storetest"
	"resilver/watchdog/admin"
)

func upWithArchiveIn(t *testing.T, cfg config.Backup) *restoreLab {
	t.Helper()
	return upWithArchive(t, lab.Options{Engine: lab.MariaDB, Nodes: 2}, map[string]string{
		"backup.store":                     cfg.Store,
		"backup.s3.endpoint":               cfg.S3.Endpoint,
		"backup.s3.access_key_id":          cfg.S3.AccessKeyID,
		"backup.s3.secret_access_key_file": cfg.S3.SecretAccessKeyFile,
	})
}

// backUpOnReplica takes a backup on db2 once no other is running, and returns its ID. The cluster may be DEGRADED.
func (c *restoreLab) backUpOnReplica(t *testing.T) string {
	t.Helper()
	db2 := c.Node(2)
	must(t, lab.WaitFor(t.Context(), 2*time.Minute, "a backup", func(ctx context.Context) (bool, string) {
		stdout, stderr, code, _ := db2.RunResilverOutput(ctx, "backup", "--follow")
		return code == 0, stdout + stderr
	}))
	awaitSettled(t, db2)
	status, err := db2.Status(t.Context())
	must(t, err)
	return status.Backups.Newest.ID
}

// TestStoreWithoutConditionalWrites lets the store refuse the condition, then honour it, and then ignore it.
func TestStoreWithoutConditionalWrites(t *testing.T) {
	t.Parallel()
	server := storetest.Start(t, storetest.Options{})
	proxy := server.Proxy()
	proxy.SetHook(storetest.Backblaze.Hook())
	c := upWithArchiveIn(t, proxy.Config(s3Prefix))
	db1, db2 := c.Node(1), c.Node(2)
	become := func(provider storetest.Provider) {
		proxy.SetHook(provider.Hook())
		for _, n := range c.Nodes {
			restartSidecar(t, c.Cluster, n) // otherwise it keeps the result of its probe
		}
	}
	requireNotes := func(want string, flags ...string) {
		t.Helper()
		if ids := queryRestored(t, c.Cluster, db1, noteIDs, flags...); ids != want {
			t.Fatalf("the restore has the rows %s, want %s", ids, want)
		}
	}

	must(t, db1.ExecSQL(t.Context(), "CREATE DATABASE shop", "CREATE TABLE shop.notes (id INT PRIMARY KEY)", "INSERT INTO shop.notes VALUES (1)"))
	c.awaitReplicated(t)
	c.awaitStatusWith(t, time.Minute, "DEGRADED", "no conditional writes (If-None-Match)", "starts no archive", "backup.archive_binlogs: false")
	requireNotes("1", c.backUpOnReplica(t))
	if stored, _ := filepath.Glob(server.Path(s3Prefix + "/binlogs-*")); len(stored) > 0 {
		t.Fatalf("it has started an archive: %v", stored)
	}

	requireDoctorExplainsTheBucket(t, db2, proxy)
	become(storetest.MinIO)
	c.awaitArchived(t)
	must(t, db1.ExecSQL(t.Context(), "INSERT INTO shop.notes VALUES (2)"))

	become(storetest.Google)
	c.awaitStatusWith(t, time.Minute, "no conditional writes (If-None-Match)", "only a restore test would find")
	requireOutput(t, db2, "no conditional writes (If-None-Match)", "doctor")
	must(t, db1.ExecSQL(t.Context(), "INSERT INTO shop.notes VALUES (3)"))
	c.awaitReplicated(t)
	requireExitCode(t, db2, 0, "switch", "db2")
	must(t, db2.ExecSQL(t.Context(), "INSERT INTO shop.notes VALUES (4)"))
	before := c.awaitArchived(t)
	requireFirstTimeline(t, before)
	awaitArchive(t, db2, "the new primary to warn", hasNotice("no conditional writes"))

	// A lifecycle rule deletes the oldest object.
	paths, _ := filepath.Glob(server.Path(s3Prefix + "/binlogs-*/timeline.json"))
	if len(paths) != 1 {
		t.Fatalf("the timelines are %v", paths)
	}
	key := strings.TrimPrefix(paths[0], server.Path("")+"/")
	must(t, server.Client(t, server.AccessKeyID).RemoveObject(t.Context(), storetest.Bucket, key, minio.RemoveObjectOptions{}))
	requireNotes("1,2,3,4", "--time", "latest")

	restartSidecar(t, c.Cluster, db2) // it must not depend on what it remembers
	must(t, c.writablePrimary(t).ExecSQL(t.Context(), "INSERT INTO shop.notes VALUES (5)"))
	after := c.awaitArchived(t)
	if requireFirstTimeline(t, after); !after.From.Equal(before.From.Time) {
		t.Errorf("the window begins at %s instead of %s", after.From, before.From)
	}
	requireNotes("1,2,3,4,5", "--time", "latest")
	awaitArchive(t, db2, "timeline.json to be written again", func(*admin.ArchiveStatus) bool { return exists(paths[0]) })
}

// TestRestoreFromLockedBucket runs the manual's commands, and between them ruins the store with a node's credentials.
func TestRestoreFromLockedBucket(t *testing.T) {
	t.Parallel()
	const bucket = storetest.ExampleBucket
	server := storetest.Start(t, storetest.Options{Versioning: true, Users: []string{"node", "rescuer"}})
	create, rescue := storetest.Examples(t, "Create a locked bucket", 2), storetest.Examples(t, "Restore from earlier versions", 3)
	shell := newBucketShell(t, server)

	shell.mustRun(t, create[0])
	if said, err := shell.run(t, create[1]); err == nil || !strings.Contains(said, "NotImplemented") {
		t.Errorf("versitygw has no lifecycle rules, but the command must reach it: %v: %s", err, said)
	}
	server.Grant(t, bucket, map[string]string{"node": storetest.Examples(t, "Permissions", 1)[0], "rescuer": rescue[0]})

	cfg := server.Config("")
	cfg.Store, cfg.S3.AccessKeyID = storetest.ExampleStore, "node"
	c := upWithArchiveIn(t, cfg)
	db1 := c.Node(1)
	c.createNotes(t)
	id := c.backUpOnReplica(t)
	must(t, db1.ExecSQL(t.Context(), "INSERT INTO shop.notes VALUES (1, 'only in the archive'), (2, 'likewise')"))
	c.awaitArchived(t)
	time.Sleep(time.Second) // versions are dated in whole seconds
	shell.env = append(shell.env, "BEFORE="+time.Now().UTC().Format(time.RFC3339), "ID="+id)
	time.Sleep(2 * time.Second)
	must(t, db1.ExecSQL(t.Context(), "DELETE FROM shop.notes"))
	c.awaitArchived(t)
	for _, n := range c.Nodes {
		must(t, n.Kill(t.Context(), lab.Sidecar))
	}

	ruinBucket(t, server)
	if _, said := runResilver(t, db1, "backup", "list", "--config", db1.Config); strings.Contains(said, id) {
		t.Fatalf("the backup has survived: %s", said)
	}

	if said := shell.mustRun(t, rescue[1]); !strings.Contains(said, id+"/data.tar.zst") || strings.Count(said, "/data.tar.zst") < 2 {
		t.Fatalf("want %s and an earlier backup", id)
	}
	mysqld, uid, _ := c.MysqldBinaryAndOwner()
	owner, err := user.LookupId(fmt.Sprint(uid))
	must(t, err)
	shell.env = append(shell.env, "RESILVER="+c.ResilverBinary(), "MYSQLD="+mysqld, "OWNER="+owner.Username)
	if said := shell.mustRun(t, rescue[2]); !regexp.MustCompile(`(?m)^` + id).MatchString(said) {
		t.Errorf("%s is not listed", id)
	}
	if archives, _ := filepath.Glob(shell.dir + "/rescued/*/data.tar.zst"); len(archives) != 1 || !exists(shell.dir+"/restored/shop/notes.ibd") {
		t.Errorf("it has downloaded %v, or not restored the table", archives)
	}
	if ids := queryRestored(t, c.Cluster, db1, noteIDs, "--from", shell.dir+"/rescued", "--time", "latest"); ids != "1,2" {
		t.Errorf("the restore has the rows %s", ids)
	}
}

// ruinBucket overwrites or deletes each object as the user "node", or does both, and checks that no version can be deleted.
func ruinBucket(t *testing.T, server *storetest.Server) {
	t.Helper()
	const bucket = storetest.ExampleBucket
	ctx, node, root := t.Context(), server.Client(t, "node"), server.Client(t, server.AccessKeyID)
	var objects []minio.ObjectInfo
	for object := range root.ListObjectsIter(ctx, bucket, minio.ListObjectsOptions{Recursive: true, WithVersions: true}) {
		if must(t, object.Err); object.IsLatest && !object.IsDeleteMarker {
			objects = append(objects, object)
		}
	}

	for i, object := range objects {
		if i%3 != 0 {
			_, err := node.PutObject(ctx, bucket, object.Key, strings.NewReader("junk"), 4, minio.PutObjectOptions{SendContentMd5: true})
			must(t, err)
		}
		if i%3 != 1 {
			must(t, node.RemoveObject(ctx, bucket, object.Key, minio.RemoveObjectOptions{}))
		}
		for _, client := range []*minio.Client{node, root} {
			if client.RemoveObject(ctx, bucket, object.Key, minio.RemoveObjectOptions{VersionID: object.VersionID}) == nil {
				t.Fatalf("a version of %s was deleted", object.Key)
			}
		}
	}
	for what, err := range map[string]error{
		"suspend versioning": node.SuspendVersioning(ctx, bucket),
		"remove the lock":    node.SetObjectLockConfig(ctx, bucket, nil, nil, nil),
		"remove the policy":  node.SetBucketPolicy(ctx, bucket, ""),
	} {
		if minio.ToErrorResponse(err).Code != minio.AccessDenied {
			t.Errorf("%s: %v", what, err)
		}
	}
}

// bucketShell runs commands that know no other server and no other credentials than the test's. aws is the bucket's
// administrator, and rclone the user "rescuer".
type bucketShell struct {
	dir string
	env []string
}

func newBucketShell(t *testing.T, server *storetest.Server) *bucketShell {
	proxy := server.Proxy()
	proxy.SetHook(storetest.Amazon.Hook()) // for the dates of versions
	dir, endpoint := t.TempDir(), "http://"+proxy.Address
	must(t, os.Chmod(filepath.Dir(dir), 0o755)) // mysqld runs as another user
	return &bucketShell{dir: dir, env: []string{
		"PATH=" + os.Getenv("PATH"), "HOME=" + dir, "ENDPOINT=" + endpoint, "AWS_EC2_METADATA_DISABLED=true", "AWS_DEFAULT_REGION=us-east-1",
		"AWS_ACCESS_KEY_ID=" + server.AccessKeyID, "AWS_SECRET_ACCESS_KEY=" + server.SecretKey,
		"RCLONE_CONFIG_VAULT_TYPE=s3", "RCLONE_CONFIG_VAULT_PROVIDER=Other", "RCLONE_CONFIG_VAULT_ENDPOINT=" + endpoint,
		"RCLONE_CONFIG_VAULT_ACCESS_KEY_ID=rescuer", "RCLONE_CONFIG_VAULT_SECRET_ACCESS_KEY=" + server.SecretKey,
	}}
}

func (s *bucketShell) run(t *testing.T, script string) (string, error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	const functions = `
		aws() { command aws --endpoint-url "$ENDPOINT" "$@"; }
		resilver() { [[ $1 != restore ]] || set -- "$@" --mysqld "$MYSQLD" --user "$OWNER"; "$RESILVER" "$@" --socket "$HOME/no-sidecar"; }
	`
	command := exec.CommandContext(ctx, "bash", "-euc", functions+script)
	command.Dir, command.Env = s.dir, s.env
	said, err := command.CombinedOutput()
	t.Logf("%s%s", script, said)
	return string(said), err
}

func (s *bucketShell) mustRun(t *testing.T, script string) string {
	t.Helper()
	said, err := s.run(t, script)
	must(t, err)
	return said
}

// requireDoctorExplainsTheBucket checks the warnings about a short lifecycle rule and a missing permission. It
// replaces the proxy's hook.
func requireDoctorExplainsTheBucket(t *testing.T, n *lab.Node, proxy *storetest.Proxy) {
	t.Helper()
	proxy.SetHook(func(w http.ResponseWriter, r *storetest.Request) {
		if r.Op == "ListObjectsV2" {
			r.Refuse(w, http.StatusForbidden, "AccessDenied")
			return
		}
		expiry := time.Now().UTC().Add(3*24*time.Hour + time.Hour).Format(http.TimeFormat)
		w.Header().Set("X-Amz-Expiration", `expiry-date="`+expiry+`", rule-id="old"`)
		r.Forward(w)
	})
	_, said := runResilver(t, n, "doctor")
	if !strings.Contains(said, "after 3 days") || !strings.Contains(said, "the permission s3:ListBucket") {
		t.Errorf("doctor says:\n%s", said)
	}
}

//go:build proof

package containers

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/testmachine"
	"resilver/watchdog/sys/retry"
)

const deploy = "../../../../deploy"

// waitTimeout allows for three servers and a clone on two cores.
const waitTimeout = 3 * time.Minute

const (
	appPassword = "of-the-application"
	madeSecret  = "9f1c64e07b2a85d3c6e49a10f7b83d52e8a6c1947d05b3fe2c89a47160dbe35f"
)

// composeOverride is a user's override file. It heals faults sooner, creates an application account, and puts the
// socket outside the server's directories.
const composeOverride = `services:
  db1: &quicker {environment: {RESILVER_POLICY_BROKEN_FOR: 5s, RESILVER_POLICY_COOLDOWN: 1s, RESILVER_POLICY_BUDGET_CLUSTER_PER_HOUR: 20,
    RESILVER_REBUILD_STAGING_DIR: null, MYSQL_USER: app, MYSQL_PASSWORD: ` + appPassword + `}}
  db2: *quicker
  db3: {<<: *quicker, command: [--socket=/run/mysql.sock]}
`

// ordinaryVolumes is quicker with the storage that users of the official mysql image have. db1 has a named volume,
// which gets the mode of the image's datadir, and the image's world-writable socket directory. db2 has bind mounts.
// db3 keeps the volumes of compose.yaml.
var ordinaryVolumes = strings.NewReplacer(
	"db1: &quicker {", "db1: {volumes: ['db1:/var/lib/mysql'], tmpfs: ['/run/mysqld:mode=1777,uid=999,gid=999'], <<: &quicker {",
	appPassword+"}}", appPassword+"}}}",
	"db2: *quicker", "db2: {<<: *quicker, volumes: ['./data:/var/lib/mysql', './state:/var/lib/resilver']}",
).Replace(composeOverride)

// cluster is a Compose project in its own directory.
type cluster struct {
	t        *testing.T
	dir      string
	image    string
	project  string   // the name that compose gives to what belongs to the cluster
	nodes    []string // the data nodes
	engine   engine
	password string // of the servers' root
	environ  []string
}

// engine holds what differs between the servers' images.
type engine struct {
	system   string // of testmachine.Image
	client   string
	recipe   string // Dockerfile of the base
	ordinary bool   // the nodes use ordinaryVolumes
	open     []string
	close    string
	promote  []string // makes a replica the primary
}

var engines = map[string]engine{
	"mariadb": {system: "trixie", client: "mariadb", close: "SET GLOBAL read_only=ON",
		recipe:  "COPY entrypoint.sh /usr/local/bin/docker-entrypoint.sh\n",
		promote: []string{"STOP SLAVE", "RESET SLAVE ALL", "SET GLOBAL read_only=OFF"}},
	"mysql":          mysqlEngine("", false),
	"official-mysql": mysqlEngine(officialMySQL, true),
}

func mysqlEngine(recipe string, ordinary bool) engine {
	return engine{system: "mysql", client: "mysql", recipe: recipe, ordinary: ordinary,
		open: []string{"SET GLOBAL super_read_only=OFF"}, close: "SET GLOBAL super_read_only=ON",
		promote: []string{"STOP REPLICA", "RESET REPLICA ALL", "SET GLOBAL super_read_only=OFF", "SET GLOBAL read_only=OFF"}}
}

// officialMySQL lays out Debian's MySQL like the official mysql image.
const officialMySQL = `COPY mysql-layout.sh /tmp/
RUN sh /tmp/mysql-layout.sh
COPY mysql-entrypoint.sh /usr/local/bin/docker-entrypoint.sh
VOLUME /var/lib/mysql
ENTRYPOINT ["docker-entrypoint.sh"]
CMD ["mysqld"]
`

// up builds the image and starts three data nodes, as the manual says.
func up(t *testing.T, name, secret string) *cluster {
	t.Helper()
	c := newCluster(t, name, secret, "compose.yaml", "db1", "db2", "db3")
	override := composeOverride
	if c.engine.ordinary {
		override = ordinaryVolumes
		c.hostDirectory("data", 0o777)
		c.hostDirectory("state", 0o775)
	}
	c.write("compose.override.yaml", override)
	c.compose("up", "--detach")
	return c
}

// hostDirectory creates a directory for a bind mount, as an unprivileged user of the host would.
func (c *cluster) hostDirectory(name string, mode os.FileMode) {
	c.t.Helper()
	const hostUser = 1000
	path := filepath.Join(c.dir, name)
	if err := errors.Join(os.Mkdir(path, mode), os.Chmod(path, mode), os.Chown(path, hostUser, hostUser)); err != nil {
		c.t.Fatal(err)
	}
}

// newCluster builds the image and prepares a project from a Compose file in deploy, as `make image` does.
func newCluster(t *testing.T, name, secret, composeFile string, dataNodes ...string) *cluster {
	t.Helper()
	e := engines[name]
	system, err := testmachine.Image(t.Context(), e.system, t.Logf)
	if err != nil {
		t.Fatal(err)
	}
	c := &cluster{t: t, dir: t.TempDir(), image: tag(name), nodes: dataNodes, engine: e, password: "it's \"secret\""}
	c.build(name, system)
	c.write("secrets/cluster", secret+"\n")
	c.write("secrets/root", c.password+"\n")
	for _, name := range []string{"cluster", "root"} { // as `make image` has them
		if err := os.Chmod(filepath.Join(c.dir, "secrets", name), 0o400); err != nil {
			t.Fatal(err)
		}
	}
	text, err := os.ReadFile(filepath.Join(deploy, composeFile))
	if err != nil {
		t.Fatal(err)
	}
	c.write("compose.yaml", string(text))
	c.project = fmt.Sprintf("resilver-test-%s-%d", name, os.Getpid())
	c.write(".env", "COMPOSE_PROJECT_NAME="+c.project+"\nRESILVER_IMAGE="+c.image+"\nRESILVER_POLICY_FAILOVER=auto\nRESILVER_POLICY_SEMI_SYNC=auto\n") // as `make image` has it
	c.environ = append(os.Environ(), "RESILVER_IMAGE="+c.image, "COMPOSE_PROJECT_NAME="+c.project)
	t.Cleanup(func() {
		if t.Failed() {
			c.logs()
		}
		if out, err := c.composeIn(context.Background(), "down", "--volumes", "--timeout", "5"); err != nil {
			t.Errorf("the cluster is left behind: %v\n%s", err, out)
		}
	})
	return c
}

func tag(name string) string { return fmt.Sprintf("resilver-test-%s:%d", name, os.Getpid()) }

// build builds a base image with the server, and resilver's image from that. The base contains its package's datadir,
// which no node may use.
func (c *cluster) build(name, system string) {
	c.t.Helper()
	c.write("base/Dockerfile", "FROM "+system+"\n"+c.engine.recipe+"USER mysql\n") // as some vendors' images end
	for _, script := range []string{"entrypoint.sh", "mysql-entrypoint.sh", "mysql-layout.sh"} {
		text, err := os.ReadFile(script)
		if err != nil {
			c.t.Fatal(err)
		}
		c.write("base/"+script, string(text))
	}
	for _, argv := range [][]string{
		{"go", "build", "-o", filepath.Join(c.dir, "bin/resilver"), "resilver/cmd/resilver"},
		{"docker", "build", "--tag", tag(name) + "-base", filepath.Join(c.dir, "base")},
		{"docker", "build", "--file", filepath.Join(deploy, "container/Dockerfile"), "--build-arg", "BASE=" + tag(name) + "-base", "--tag", tag(name), filepath.Join(c.dir, "bin")},
	} {
		cmd := exec.CommandContext(c.t.Context(), argv[0], argv[1:]...)
		cmd.Env = append(os.Environ(), "CGO_ENABLED=0", "DOCKER_BUILDKIT=0")
		if out, err := cmd.CombinedOutput(); err != nil {
			c.t.Fatalf("%v: %v\n%s", argv, err, out)
		}
	}
	c.t.Cleanup(func() { _ = exec.Command("docker", "rmi", "--force", tag(name), tag(name)+"-base").Run() })
}

func (c *cluster) write(name, text string) {
	c.t.Helper()
	path := filepath.Join(c.dir, name)
	if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, []byte(text), 0o755)); err != nil {
		c.t.Fatal(err)
	}
}

// composeCommand uses docker-compose if it is installed, and otherwise the Docker plugin.
func (c *cluster) composeCommand(ctx context.Context, args ...string) *exec.Cmd {
	argv := []string{"docker", "compose"}
	if path, err := exec.LookPath("docker-compose"); err == nil {
		argv = []string{path}
	}
	argv = slices.Concat(argv, args)
	cmd := exec.CommandContext(ctx, argv[0], argv[1:]...)
	cmd.Dir, cmd.Env = c.dir, c.environ
	return cmd
}

func (c *cluster) composeIn(ctx context.Context, args ...string) (string, error) {
	out, err := c.composeCommand(ctx, args...).CombinedOutput()
	return string(out), err
}

func (c *cluster) compose(args ...string) string {
	c.t.Helper()
	out, err := c.composeIn(c.t.Context(), args...)
	if err != nil {
		c.t.Fatalf("compose %v: %v\n%s", args, err, out)
	}
	return out
}

func (c *cluster) logs() {
	services, _ := c.composeIn(context.Background(), "config", "--services")
	for name := range strings.FieldsSeq(services) {
		out, _ := c.composeIn(context.Background(), "logs", "--no-color", "--tail", "60", name)
		c.t.Logf("=== the end of %s\n%s", name, out)
	}
}

// container returns the id of a node's container, or "" if it has none.
func (c *cluster) container(node string) string {
	c.t.Helper()
	return c.docker("ps", "--all", "--quiet", "--filter", "label=com.docker.compose.project="+c.project, "--filter", "label=com.docker.compose.service="+node)
}

// health is the result of the container's health check.
func (c *cluster) health(node string) string {
	c.t.Helper()
	return c.docker("inspect", "--format", "{{.State.Health.Status}}", c.container(node))
}

// docker runs a docker command and returns its output.
func (c *cluster) docker(args ...string) string {
	c.t.Helper()
	out, err := exec.CommandContext(c.t.Context(), "docker", args...).CombinedOutput()
	if err != nil {
		c.t.Fatalf("docker %v: %v\n%s", args, err, out)
	}
	return strings.TrimSpace(string(out))
}

// trySQL runs statements as the server's root, over the socket.
func (c *cluster) trySQL(node string, statements ...string) (string, error) {
	cmd := exec.CommandContext(c.t.Context(), "docker", "exec", "--interactive", "--env", "MYSQL_PWD="+c.password, c.container(node),
		c.engine.client, "--user=root", "--batch", "--skip-column-names")
	cmd.Stdin = strings.NewReader(strings.Join(statements, ";\n") + ";\n")
	out, err := cmd.CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("%s: %w: %s", node, err, out)
	}
	return strings.TrimSpace(string(out)), nil
}

func (c *cluster) sql(node string, statements ...string) string {
	c.t.Helper()
	out, err := c.trySQL(node, statements...)
	if err != nil {
		c.t.Fatal(err)
	}
	return out
}

// eventually retries until the function succeeds.
func (c *cluster) eventually(what string, ask func() error) {
	c.t.Helper()
	began := time.Now()
	err := retry.Until(c.t.Context(), waitTimeout, time.Second, func() (bool, error) {
		err := ask()
		return err == nil, err
	})
	if err != nil {
		c.t.Fatalf("%s: %v", what, err)
	}
	c.t.Logf("%s after %s", what, time.Since(began).Round(time.Second))
}

package config

import (
	"errors"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"
)

const minimal = "cluster: {name: orders, join: [db1:7373, db2:7373, db3:7373]}\n"

func load(t *testing.T, text string) (*Config, Problems) {
	t.Helper()
	cfg, err := Load(strings.NewReader(text), "f.yaml")
	var problems Problems
	if err != nil && !errors.As(err, &problems) {
		t.Fatalf("not Problems: %v", err)
	}
	if (err == nil) != (cfg != nil) {
		t.Fatalf("config %v beside error %v", cfg, err)
	}
	return cfg, problems
}

func TestMinimalConfigHasTheDefaults(t *testing.T) {
	for name, text := range map[string]string{
		"plain":          minimal,
		"header":         "---\n" + minimal,
		"empty sections": minimal + "policy:\nlease: {}\nmysql:\n  service:\n  socket:\nadmin: ~\nrebuild: {deadlines: }\n",
		"comments":       "# a\n" + minimal + "# b\n",
	} {
		t.Run(name, func(t *testing.T) {
			got, problems := load(t, text)
			if problems != nil {
				t.Fatal(problems)
			}
			want := Default()
			want.Node.Name = hostName()
			want.Cluster.Name, want.Cluster.Join = "orders", []string{"db1:7373", "db2:7373", "db3:7373"}
			got.origin = origin{}
			if !reflect.DeepEqual(got, want) {
				t.Fatalf("got\n%+v\nwant\n%+v", got, want)
			}
		})
	}
}

func TestValuesAreRead(t *testing.T) {
	cfg, problems := load(t, minimal+`
node: {name: db2, donor: false}
lease:
  ttl: 90s
mysql:
  service: {kind: command, start: [/bin/systemctl, start, mysql], stop: [/bin/a], status: ["/bin/b"]}
policy: {max_bytes: 1.5GiB, budget: {node_per_day: 7}, cooldown: 0}
rebuild: {min_free: 20GiB, deadlines: {rehearse: 5m, stop: 1m30s}, preserve: []}
donor: {max_rate: 100MiB}
quarantine: {min_free: 12.5%}
http: {listen: ""}
`)
	if problems != nil {
		t.Fatal(problems)
	}
	for name, ok := range map[string]bool{
		"name":      cfg.Node.Name == "db2" && !cfg.Node.Donor && cfg.Node.Rebuild,
		"ttl":       cfg.Lease.TTL == 90*time.Second,
		"service":   slices.Equal(cfg.MySQL.Service.Start, []string{"/bin/systemctl", "start", "mysql"}),
		"max_bytes": cfg.Policy.MaxBytes == 3<<29,
		"budget":    cfg.Policy.Budget == Budget{NodePerDay: 7, ClusterPerHour: 3},
		"cooldown":  cfg.Policy.Cooldown == 0,
		"min_free":  cfg.Rebuild.MinFree == Space{Bytes: 20 << 30} && cfg.Rebuild.MinFree.Of(1) == 20<<30,
		"deadlines": cfg.Rebuild.Deadlines["rehearse"] == 5*time.Minute && cfg.Rebuild.Deadlines["stop"] == 90*time.Second,
		"preserve":  len(cfg.Rebuild.Preserve) == 0,
		"max_rate":  cfg.Donor.MaxRate == 100<<20,
		"percent":   cfg.Quarantine.MinFree.Of(1000) == 125,
		"http":      cfg.HTTP.Listen == "",
	} {
		if !ok {
			t.Errorf("%s was read wrongly: %+v", name, cfg)
		}
	}
}

// TestDottedKeysEqualNestedKeys also beside their section, and in cluster-wide settings.
func TestDottedKeysEqualNestedKeys(t *testing.T) {
	dotted, problems := load(t, minimal+`http.listen: 0.0.0.0:7375
policy.budget.node_per_day: 7
policy.errors.1062: wait
policy:
  cooldown: 3m
  budget.cluster_per_hour: 9
  errors: {1032: wait}
rebuild.deadlines.start: 5m
rebuild.deadlines: {stop: 1m}
`)
	nested, more := load(t, minimal+`http: {listen: "0.0.0.0:7375"}
policy: {cooldown: 3m, budget: {node_per_day: 7, cluster_per_hour: 9}, errors: {1062: wait, 1032: wait}}
rebuild: {deadlines: {start: 5m, stop: 1m}}
`)
	if problems != nil || more != nil {
		t.Fatal(problems, more)
	}
	with, problems := dotted.WithShared(map[string]string{"policy.budget.node_per_day": "1"})
	if own := (Key{Path: "policy.budget.node_per_day", Value: "7", Line: 3}); problems != nil || !slices.Contains(with.LiveKeys(), own) {
		t.Errorf("%v; no %+v in %+v", problems, own, with.LiveKeys())
	}
	if dotted.origin, nested.origin = (origin{}), (origin{}); !reflect.DeepEqual(dotted, nested) {
		t.Errorf("got\n%+v\nwant\n%+v", dotted, nested)
	}
}

func TestProblemsHavePositions(t *testing.T) {
	for name, c := range map[string]struct{ text, want string }{
		"unknown key":        {minimal + "policy:\n  brokn_for: 3s\n", "f.yaml:3:3: policy.brokn_for: unknown key; did you mean policy.broken_for?"},
		"unknown section":    {minimal + "hooks: {}\n", "f.yaml:2:1: hooks: unknown key; remove it"},
		"unknown in flow":    {minimal + "lease: {ttl: 2m, nonsense: 1}\n", "f.yaml:2:18: lease.nonsense: unknown key; remove it"},
		"not yet":            {minimal + "policy: {repoint: true}\n", "f.yaml:2:10: policy.repoint: unknown key; remove it"},
		"duplicate key":      {minimal + "log:\n  level: info\n  level: warn\n", "f.yaml:4:3: log.level: duplicate key, first set on line 3; keep one"},
		"dotted and nested":  {minimal + "log:\n  level: info\nlog.level: warn\n", "f.yaml:4:1: log.level: duplicate key, first set on line 3; keep one"},
		"nested and dotted":  {minimal + "log.level: warn\nlog:\n  level: info\n", "f.yaml:4:3: log.level: duplicate key, first set on line 2; keep one"},
		"dotted twice":       {minimal + "log.level: warn\nlog.level: info\n", "f.yaml:3:1: log.level: duplicate key, first set on line 2; keep one"},
		"dotted slip":        {minimal + "policy.brokn_for: 3s\n", "f.yaml:2:1: policy.brokn_for: unknown key; did you mean policy.broken_for?"},
		"dotted first slip":  {minimal + "polcy.mode: heal\n", "f.yaml:2:1: polcy.mode: unknown key; did you mean policy.mode?"},
		"dotted value":       {minimal + "lease.ttl: soon\n", `f.yaml:2:12: lease.ttl: "soon": not a duration; use a duration such as 90s or 7d`},
		"below a value":      {minimal + "state_dir.x: /a\nlog.: 1\n", "f.yaml:2:1: state_dir.x: unknown key; remove it\nf.yaml:3:1: log.: unknown key; remove it"},
		"duplicate section":  {minimal + "log:\n  level: info\nlog:\n  format: json\n", "f.yaml:4:1: log: duplicate key, first set on line 2; move its keys into that section"},
		"second document":    {minimal + "---\nlog: {}\n", "f.yaml:2:1: a second YAML document starts on this line; keep one document"},
		"trailing dashes":    {minimal + "---\n", "f.yaml:2:1: a second YAML document starts on this line; keep one document"},
		"after dots":         {minimal + "...\nlog: {}\n", "f.yaml:3:1: a second YAML document starts on this line; keep one document"},
		"bool":               {minimal + "node: {donor: maybe}\n", `f.yaml:2:15: node.donor: expected true/false, yes/no or on/off, found the string "maybe"`},
		"int":                {minimal + "policy: {keep_serving: one}\n", `f.yaml:2:24: policy.keep_serving: expected an integer, found the string "one"`},
		"hex":                {minimal + "policy: {keep_serving: 0x1}\n", "f.yaml:2:24: policy.keep_serving: expected an integer, found the number 0x1"},
		"near":               {minimal + "cluster2: 1\n", "f.yaml:2:1: cluster2: unknown key; did you mean cluster?"},
		"text":               {minimal + "node: {zone: 7}\n", "f.yaml:2:14: node.zone: expected a string, found the number 7; put it in quotes"},
		"list":               {minimal + "admin: {writers: root}\n", `f.yaml:2:18: admin.writers: expected a list such as [a, b], found the string "root"`},
		"list item":          {minimal + "admin:\n  writers:\n    - root\n    - 7\n", "f.yaml:5:7: admin.writers[1]: expected a string, found the number 7; put it in quotes"},
		"section":            {minimal + "policy: [a]\n", "f.yaml:2:9: policy: expected a section of keys, found a list"},
		"root":               {"- a\n", "f.yaml:1:1: expected a file of sections and keys, found a list"},
		"anchor":             {minimal + "log: &a {level: info}\n", "f.yaml:2:6: log: anchors and aliases are not supported; use a literal value"},
		"alias":              {minimal + "log: {level: &a info, format: *a}\n", "f.yaml:2:14: log.level: anchors and aliases are not supported; use a literal value\nf.yaml:2:31: log.format: anchors and aliases are not supported; use a literal value"},
		"tag":                {minimal + "node: {zone: !!str 7}\n", "f.yaml:2:14: node.zone: tags are not supported; use a literal value"},
		"merge":              {minimal + "log:\n  <<: {level: info}\n", "f.yaml:3:3: log: merge keys are not supported; list each key explicitly"},
		"no unit":            {minimal + "lease:\n  ttl: 120\n", `f.yaml:3:8: lease.ttl: "120": a unit is missing; use a duration such as 90s or 7d`},
		"no duration":        {minimal + "lease: {ttl: soon}\n", `f.yaml:2:14: lease.ttl: "soon": not a duration; use a duration such as 90s or 7d`},
		"negative":           {minimal + "probe: {interval: -1s}\n", "f.yaml:2:19: probe.interval: -1s is not a positive duration; use a value such as 90s"},
		"negative cooldown":  {minimal + "policy: {cooldown: -1s}\n", "f.yaml:2:20: policy.cooldown: -1s is a negative duration; use 0s or more"},
		"contradiction":      {minimal + "probe:\n  timeout: 2s\n", "f.yaml:2:1: probe.interval: 1s must be longer than probe.timeout (2s); increase the first or decrease the second"},
		"lease":              {minimal + "lease: {ttl: 20m}\n", "f.yaml:2:1: lease.critical_max: 15m0s must be longer than lease.ttl (20m0s); increase the first or decrease the second"},
		"systemic":           {minimal + "policy: {systemic_window: 30s}\n", "f.yaml:2:27: policy.systemic_window: 30s must be longer than policy.broken_for (1m0s); increase the first or decrease the second"},
		"former primary":     {minimal + "policy: {former_primary: open}\n", `f.yaml:2:26: policy.former_primary: "open" is not a valid value; use one of close, leave`},
		"confirmed for long": {minimal + "policy: {errant_confirm: 2m}\n", "f.yaml:2:26: policy.errant_confirm: 2m0s is too long; use at most 1m0s"},
		"drill":              {minimal + "policy: {drill: weekly}\n", `f.yaml:2:17: policy.drill: "weekly" is not a schedule: expected exactly 5 fields, found 1: [weekly]; use a five-field cron expression, such as CRON_TZ=Europe/Berlin 30 3 * * 0; the default time zone is UTC`},
		"backups":            {minimal + "backup: {dirs: [/srv/backup, backup]}\n", `f.yaml:2:30: backup.dirs[1]: "backup" is not a normalized absolute path; start it with / and remove any . or .. components`},
		"size":               {minimal + "policy: {max_bytes: much}\n", `f.yaml:2:21: policy.max_bytes: "much": not a valid size; use a size such as 100M or 10GiB`},
		"negative size":      {minimal + "donor: {max_rate: -5MiB}\n", `f.yaml:2:19: donor.max_rate: "-5MiB": a size cannot be negative; use a size such as 100M or 10GiB`},
		"share":              {minimal + "rebuild: {min_free: 120%}\n", `f.yaml:2:21: rebuild.min_free: "120%": the percentage must be at least 0% and below 100%; use a percentage such as 5% or a size such as 10GiB`},
		"empty join":         {"cluster:\n  name: a\n  join: []\n", "f.yaml:3:9: cluster.join: the list is empty; list the gossip address (host:port) of every node"},
		"no join":            {"cluster:\n  name: a\n", "f.yaml:1:1: cluster.join: the list is empty; list the gossip address (host:port) of every node"},
		"bad address":        {"cluster:\n  name: a\n  join: [db1:7373, db2]\n", `f.yaml:3:20: cluster.join[1]: "db2" is not a valid address; use host:port`},
		"bad port":           {"cluster:\n  name: a\n  join: [\"db1:70000\"]\n", `f.yaml:3:10: cluster.join[0]: "db1:70000" is not a valid address; use host:port`},
		"twice":              {"cluster:\n  name: a\n  join: [db1:7373, db1:7373]\n", "f.yaml:3:20: cluster.join[1]: db1:7373 is in the list twice; remove one"},
		"bind":               {"cluster: {name: a, join: [b:1], bind: eth0}\n", `f.yaml:1:39: cluster.bind: "eth0" is not an IP address; use an IP address without a port, or 0.0.0.0 for all interfaces`},
		"ports":              {"cluster: {name: a, join: [b:1], peer_port: 7373}\n", "f.yaml:1:44: cluster.peer_port: conflicts with cluster.gossip_port; choose a different TCP port"},
		"tls in part":        {"cluster: {name: a, join: [b:1], tls: {ca: /etc/hosts}}\n", "f.yaml:1:33: cluster.tls: only some of ca, cert and key are set; set all three"},
		"step":               {minimal + "rebuild:\n  deadlines:\n    rehears: 1m\n", "f.yaml:4:14: rebuild.deadlines.rehears: unknown rebuild step; the steps are preflight, repair, quarantine, stage, prepare, own, rehearse, stop, start, attach, verify"},
		"checksum":           {minimal + "verify: {checksum: some}\n", `f.yaml:2:20: verify.checksum: "some" is not a valid value; use one of off, sample, full`},
		"pattern":            {minimal + "verify: {exclude: [percona, 'shop.[ab]*']}\n", `f.yaml:2:29: verify.exclude[1]: "shop.[ab]*" is not a valid schema or table pattern; use SCHEMA or SCHEMA.TABLE, without quotes; * matches any text and ? matches one character`},
		"swap":               {minimal + "rebuild: {deadlines: {swap: 2m}}\n", "f.yaml:2:29: rebuild.deadlines.swap: this step always runs to completion and cannot have a deadline; remove it; the steps are preflight, repair, quarantine, stage, prepare, own, rehearse, stop, start, attach, verify"},
		"step without one":   {minimal + "rebuild: {deadlines: {settle: 1m}}\n", "f.yaml:2:31: rebuild.deadlines.settle: this step always runs to completion and cannot have a deadline; remove it; the steps are preflight, repair, quarantine, stage, prepare, own, rehearse, stop, start, attach, verify"},
		"boot in no time":    {minimal + "rebuild: {deadlines: {start: 29s, rehearse: 1ms, own: 0s}}\n", "f.yaml:2:30: rebuild.deadlines.start: 29s is too short; use at least 30s\nf.yaml:2:55: rebuild.deadlines.own: 0s is not a positive duration; use a value such as 90s"},
		"short stops":        {minimal + "rebuild: {deadlines: {stop: 1ms, attach: 9s, verify: 10s}}\n", "f.yaml:2:29: rebuild.deadlines.stop: 1ms is too short; use at least 10s\nf.yaml:2:42: rebuild.deadlines.attach: 9s is too short; use at least 10s"},
		"short stalls":       {minimal + "rebuild: {stall_timeout: 1ms}\nverify: {stall: 1ms}\n", "f.yaml:2:26: rebuild.stall_timeout: 1ms is too short; use at least 10s\nf.yaml:3:17: verify.stall: 1ms is too short; use at least 10s"},
		"lease at once":      {minimal + "lease: {ttl: 0s}\n", "f.yaml:2:14: lease.ttl: 0s is not a positive duration; use a value such as 90s"},
		"errant":             {minimal + "policy: {errant: drop}\n", `f.yaml:2:18: policy.errant: "drop" is not a valid value; use one of refuse, archive`},
		"method":             {minimal + "rebuild: {methods: [clone, rsync]}\n", `f.yaml:2:28: rebuild.methods[1]: "rsync" is not a valid value; use one of auto, clone, mariabackup, xtrabackup`},
		"preserve":           {minimal + "rebuild: {preserve: [../x]}\n", `f.yaml:2:22: rebuild.preserve[0]: "../x" is not the name of a file in the datadir; use a file name without a directory; the wildcards * and ? are allowed`},
		"compression":        {minimal + "backup: {compression_threads: -1}\n", "f.yaml:2:31: backup.compression_threads: -1 is out of range; use between 1 and 64, or 0 for the default"},
		"tool threads":       {minimal + "rebuild: {mariabackup: {parallel: 0}}\n", "f.yaml:2:35: rebuild.mariabackup.parallel: 0 is not a valid thread count; use 1 to 64"},
		"tool memory":        {minimal + "rebuild: {xtrabackup: {use_memory: 1MiB}}\n", "f.yaml:2:36: rebuild.xtrabackup.use_memory: 1MiB is too small; use 16MiB or more, or 0 to let resilver choose"},
		"command":            {minimal + "mysql:\n  service: {kind: command, start: [/bin/a], stop: [/bin/b]}\n", "f.yaml:3:3: mysql.service.status: required if mysql.service.kind is command; use a list of the executable and its arguments (no shell is used)"},
		"supervise commands": {minimal + "mysql: {service: {start: [/bin/a]}}\n", "f.yaml:2:26: mysql.service.start: allowed only if mysql.service.kind is command; remove it, or set mysql.service.kind: command"},
		"unit":               {minimal + "mysql: {service: {unit: mysql}}\n", "f.yaml:2:25: mysql.service.unit: \"mysql\" is not a systemd service name; use the full name that `systemctl status` shows, such as mysql.service"},
		"relative":           {minimal + "state_dir: lib\n", `f.yaml:2:12: state_dir: "lib" is not a normalized absolute path; start it with / and remove any . or .. components`},
		"root directory":     {minimal + "state_dir: /\n", "f.yaml:2:12: state_dir: the root directory is not allowed; use another path"},
		"missing secret":     {minimal + "mysql: {password_file: /nonexistent/pw}\n", "f.yaml:2:24: mysql.password_file: /nonexistent/pw does not exist; create it with mode 0600"},
		"missing ca":         {"cluster: {name: a, join: [b:1], tls: {ca: /none/a, cert: /etc/hosts, key: /none/k}}\n", "f.yaml:1:43: cluster.tls.ca: /none/a is not accessible: no such file or directory; create it with `resilver certs`\nf.yaml:1:75: cluster.tls.key: /none/k does not exist; create it with mode 0600"},
		"syntax":             {"a: [1\n", "f.yaml:2:1: invalid YAML: did not find expected ',' or ']', while parsing a flow sequence that began on line 1; check indentation, quotes and brackets on this line and above"},
		"tab":                {"log:\n\tlevel: info\n", "f.yaml:2:1: invalid YAML: found character that cannot start any token; indent with spaces instead of tabs (U+0009)"},
		"empty":              {"", "f.yaml:1:1: cluster.name: a cluster name is required; set the same name on every node\nf.yaml:1:1: cluster.join: the list is empty; list the gossip address (host:port) of every node"},
		"long socket":        {minimal + "admin: {socket: /" + strings.Repeat("a", 100) + "}\n", "f.yaml:2:17: admin.socket: the socket path is 101 bytes long, over the limit of 90; choose a shorter one"},
		"level":              {minimal + "log: {level: loud}\n", `f.yaml:2:14: log.level: "loud" is not a valid value; use one of debug, info, warn, error`},
		"listen":             {minimal + "http: {listen: all}\n", `f.yaml:2:16: http.listen: "all" is not a valid address; use host:port`},
	} {
		t.Run(name, func(t *testing.T) {
			if _, problems := load(t, c.text); problems.Error() != c.want {
				t.Errorf("got\n%s\nwant\n%s", problems.Error(), c.want)
			}
		})
	}
}

func TestPreserveRejectsDataFiles(t *testing.T) {
	for pattern, may := range map[string]bool{
		"*": false, "?*": false, "ib*": false, "*1": false, "ibdata1": false, "undo_00?": false, "binlog.*": false, "db1-bin.*": false, "db1-bin*": false,
		"db1-bin.000123": false, "db1-relay-bin.index": false, "*.index": false, "mysql.ibd": false, "*.ibd": false, "*.info": false, "aria_log*": false,
		"#*": false, "mariadb-bin.state": false,
		"mysqld-auto.cnf": true, "mysql_upgrade_info": true, "*.pem": true, "keyring": true, "keyring_file*": true, "auto.cnf": true, "*.cnf": true,
	} {
		_, problems := load(t, minimal+"rebuild: {preserve: ['"+pattern+"']}\n")
		if (problems == nil) != may {
			t.Errorf("%s: %v", pattern, problems)
		}
	}
}

func TestExcludePatterns(t *testing.T) {
	for pattern, good := range map[string]bool{
		"percona": true, "reports.tmp_*": true, "*.tmp": true, "*": true, "my?db.a.b": true, "bücher": true, "my-db": true,
		"": false, ".": false, "shop.": false, ".tmp": false, "`shop`.tmp": false, "reports.tmp_%": false, "a,b": false, "a b": false, "a.[xy]": false, `a\_b`: false,
	} {
		c := Default()
		c.Verify.Exclude = []string{pattern}
		if said := strings.Contains(c.validateValues().Error(), "verify.exclude[0]: "); said == good {
			t.Errorf("%q is refused: %t", pattern, said)
		}
	}
}

// TestExtraChecksAreReportedWithTheRest checks that their problems have a position, and are dropped for a value that
// already has one.
func TestExtraChecksAreReportedWithTheRest(t *testing.T) {
	also := func(c *Config) Problems {
		return Problems{c.Problem("lease.ttl", "odd", "even"), c.Problem("log.level", "twice", "once")}
	}
	_, err := Load(strings.NewReader(minimal+"log: {level: loud}\nlease: {ttl: 3s}\n"), "f.yaml", also)
	want := "f.yaml:2:14: log.level: \"loud\" is not a valid value; use one of debug, info, warn, error\nf.yaml:3:14: lease.ttl: odd; even"
	if err == nil || err.Error() != want {
		t.Errorf("got\n%v", err)
	}
}

func TestAllProblemsAtOnce(t *testing.T) {
	_, problems := load(t, `
cluster: {name: "", join: [nonsense]}
lease: {ttl: forever}
probe: {interval: 1s, timeout: 3s, pace: 4}
policy:
  mode: maybe
  mode: heal
  budget: {node_per_day: 0}
---
log: {level: x}
`)
	var paths []string
	for _, p := range problems {
		paths = append(paths, p.Path)
	}
	// The first policy.mode is judged by its second appearance alone.
	want := []string{"cluster.name", "cluster.join[0]", "lease.ttl", "probe.interval", "probe.pace",
		"policy.mode", "policy.budget.node_per_day", ""}
	if !slices.Equal(paths, want) {
		t.Errorf("got %q, want %q in\n%v", paths, want, problems)
	}
	if !slices.IsSortedFunc(problems, func(a, b Problem) int { return a.Line - b.Line }) {
		t.Errorf("not in the order of the file:\n%v", problems)
	}
}

func TestSecretFilesOpenToOthers(t *testing.T) {
	dir := t.TempDir()
	secret := filepath.Join(dir, "pw")
	if err := os.WriteFile(secret, []byte("x\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, key := range []string{"mysql: {password_file: %}", "cluster: {name: a, join: [b:1], gossip_key_file: %}",
		"mysql: {replication: {user: repl, password_file: %}}"} {
		text := strings.ReplaceAll(key, "%", secret) + "\n"
		if !strings.HasPrefix(text, "cluster") {
			text = minimal + text
		}
		for mode, want := range map[os.FileMode]string{0o600: "", 0o400: "", 0o640: "0640", 0o604: "0604", 0o666: "0666"} {
			if err := os.Chmod(secret, mode); err != nil {
				t.Fatal(err)
			}
			_, problems := load(t, text)
			if got := problems.Error(); (want == "") != (got == "") || !strings.Contains(got, want) || want != "" && !strings.Contains(got, "chmod 600 "+secret) {
				t.Errorf("%s with mode %o: %q", key, mode, got)
			}
		}
	}
}

func TestSecurityProblemsAreWarnings(t *testing.T) {
	cfg, problems := load(t, minimal)
	if problems != nil {
		t.Fatal(problems)
	}
	if got := cfg.SecurityProblems(); len(got) != 2 || got[0].Path != "cluster.gossip_key_file" || got[1].Path != "cluster.tls" {
		t.Errorf("got %v", got)
	}
	cfg, _ = load(t, "cluster: {name: a, join: ['127.0.0.2:7373', '127.0.0.3:7373'], bind: 127.0.0.2}\ndonor: {os_user: root}\n")
	if got := cfg.Warnings(); len(got) != 1 || got[0].Path != "cluster.tls" {
		t.Errorf("on loopback: %v", got)
	}
	cfg, _ = load(t, "cluster: {name: a, join: ['127.0.0.3:7373'], bind: 127.0.0.2}\ndonor: {os_user: root}\nadmin: {readers: ['%nosuchgroup', '%1', '65000']}\n")
	got := cfg.Warnings()
	slow, _ := load(t, minimal+"rebuild: {deadlines: {stop: 16m}}\n")
	if !strings.Contains(slow.Warnings().Error(), "rebuild.deadlines.stop: 16m0s exceeds lease.critical_max (15m0s)") {
		t.Errorf("a long stop: %v", slow.Warnings())
	}
	if len(got) != 2 || !strings.Contains(got.Error(), "%nosuchgroup is not a user or group") {
		t.Errorf("got %v", got)
	}
}

func TestLoadFile(t *testing.T) {
	if _, err := LoadFile("/nonexistent/r.yaml"); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("missing file: %v", err)
	}
	if _, err := Load(strings.NewReader(strings.Repeat("#", 2<<20)), "f"); err == nil {
		t.Error("a huge file was read")
	}
}

func TestQuantities(t *testing.T) {
	for text, want := range map[string]Size{"": 0, "0": 0, "4096": 4096, "1KiB": 1024, "10 GiB": 10 << 30, "1.5MiB": 3 << 19, "2kB": 2000, "3TB": 3e12, "7B": 7} {
		if got, err := ParseSize(text); err != nil || got != want {
			t.Errorf("%q: %d, %v", text, got, err)
		}
	}
	for _, text := range []string{"x", "-1", "1e3", "NaN", "Inf", "10gib", "0x10", "99999999TiB", "1_000", "GiB"} {
		if got, err := ParseSize(text); err == nil {
			t.Errorf("%q was read as %d", text, got)
		}
	}
	for _, text := range []string{"-1%", "100%", "NaN%", "%", "a"} {
		if got, err := ParseSpace(text); err == nil {
			t.Errorf("%q was read as %v", text, got)
		}
	}
	for _, text := range []string{"5%", "12.5%", "10GiB", "4097", "0"} {
		if got, err := ParseSpace(text); err != nil || got.String() != text {
			t.Errorf("%q comes back as %q, %v", text, got, err)
		}
	}
}

func FuzzLoad(f *testing.F) {
	f.Add(minimal)
	f.Add("a: &x [*x]\n? b\n: c\n")
	f.Add("lease: {ttl: }\n---\n")
	f.Fuzz(func(t *testing.T, text string) {
		cfg, err := Load(strings.NewReader(text), "f")
		if (cfg == nil) == (err == nil) {
			t.Fatal("neither a config nor an error, or both")
		}
	})
}

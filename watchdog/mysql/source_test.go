package mysql

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"strings"
	"testing"

	"resilver/config/secret"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/testtier"
)

func TestSourceConfigAndAttach(t *testing.T) {
	waitHealthy(t)
	s, ctx := lab.replica.server, t.Context()
	c, err := s.SourceConfig(ctx)
	if err != nil {
		t.Fatal(err)
	}
	if c.Password.Reveal() != replPassword || c.Host != "127.0.0.1" || c.Port != lab.source.port || !c.AutoPosition ||
		!c.GetSourcePublicKey || c.ConnectRetry != 1 || c.RetryCount != 3 || len(c.Filters) != 0 {
		t.Errorf("%+v", c)
	}
	text, err := json.Marshal(c)
	if err != nil || strings.Contains(string(text), "ss\\\\word") || strings.Contains(fmt.Sprintf("%v %+v %#v", c, c, c), "word ?") {
		t.Errorf("the password shows: %s, %v", text, err)
	}
	// Everything that can be set comes back as it was.
	lab.source.mustExec(t, "CREATE USER IF NOT EXISTS 'ap\\'p'@'%'", "GRANT REPLICATION_APPLIER, SESSION_VARIABLES_ADMIN ON *.* TO 'ap\\'p'@'%'")
	waitHealthy(t)
	lab.replica.mustExec(t, "STOP REPLICA", `CHANGE REPLICATION SOURCE TO SOURCE_DELAY=1, SOURCE_HEARTBEAT_PERIOD=7.5,
		SOURCE_COMPRESSION_ALGORITHMS='zstd', SOURCE_ZSTD_COMPRESSION_LEVEL=5, REQUIRE_ROW_FORMAT=1,
		GTID_ONLY=1, PRIVILEGE_CHECKS_USER='ap\'p'@'%', REQUIRE_TABLE_PRIMARY_KEY_CHECK=OFF, SOURCE_TLS_VERSION='TLSv1.3',
		SOURCE_TLS_CIPHERSUITES='TLS_AES_256_GCM_SHA384', SOURCE_SSL=1, SOURCE_SSL_CIPHER='', SOURCE_BIND='127.0.0.1'`,
		"CHANGE REPLICATION FILTER REPLICATE_IGNORE_DB=(`we``ird`, x), REPLICATE_WILD_IGNORE_TABLE=('q\\\\_%.t%'), REPLICATE_REWRITE_DB=((a1, b1), (a2, b2)), REPLICATE_IGNORE_TABLE=(x.y)")
	want, err := s.SourceConfig(ctx)
	if err != nil {
		t.Fatal(err)
	}
	if want.Delay != 1 || want.ZstdLevel != 5 || want.PrivilegeUser != "ap'p" || len(want.Filters) != 4 || want.TLSCiphersuites == nil {
		t.Errorf("%+v", want)
	}
	if text, err = json.Marshal(want); err != nil {
		t.Fatal(err)
	}
	if err := s.RefetchRelayLogs(ctx, "", func(context.Context) error { return nil }); err != nil {
		t.Error(err)
	}
	lab.replica.mustExec(t, "STOP REPLICA")
	if again, err := s.SourceConfig(ctx); err != nil || len(again.ChangesSince(want)) > 0 {
		t.Errorf("after its relay logs were fetched again: %v, %v", again.ChangesSince(want), err)
	}
	lab.replica.mustExec(t, "RESET REPLICA")
	reset, err := s.SourceConfig(ctx)
	if reset.Delay = want.Delay; err != nil || len(reset.ChangesSince(want)) > 0 {
		t.Errorf("after RESET REPLICA: %v, %v", reset.ChangesSince(want), err)
	}
	if err := s.ResetSource(ctx); err != nil {
		t.Fatal(err)
	}
	if _, err := s.SourceConfig(ctx); !errors.Is(err, ErrNotReplica) {
		t.Errorf("without a source: %v", err)
	}
	obs := s.Observe(ctx)
	if d := state.FromObservation(obs).Cause(); d.Class != state.ClassUnknown || d.Reason != state.NoSource {
		t.Errorf("without a source: %+v", d)
	}
	if err := s.ResetSource(ctx); err != nil {
		t.Errorf("resetting twice: %v", err)
	}
	var read SourceConfig
	if err := json.Unmarshal(text, &read); err != nil {
		t.Fatal(err)
	}
	read.Password = want.Password
	if err := s.Attach(ctx, read); err != nil {
		t.Fatal(err)
	}
	got, err := s.SourceConfig(ctx)
	if err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("attached as\n%+v, wanted\n%+v: %v", got, want, err)
	}
	if err := s.Attach(ctx, c); err != nil {
		t.Fatal(err)
	}
	got, err = s.SourceConfig(ctx)
	if err != nil || !reflect.DeepEqual(got, c) {
		t.Errorf("attached as\n%+v, wanted\n%+v: %v", got, c, err)
	}
	waitHealthy(t)
}

func TestAttachNeverShowsThePassword(t *testing.T) {
	waitHealthy(t)
	s, ctx := lab.replica.server, t.Context()
	good, err := s.SourceConfig(ctx)
	if err != nil {
		t.Fatal(err)
	}
	bad := good
	bad.Password = secret.New(strings.Repeat("in-no-error", 4)) // the server takes 32 characters
	err = s.Attach(ctx, bad)
	if err == nil || strings.Contains(fmt.Sprintf("%v %+v", err, err), "in-no-error") {
		t.Errorf("error: %v", err)
	}
	if err := s.Attach(ctx, SourceConfig{}); err == nil {
		t.Error("attached to nothing")
	}
	if err := s.Attach(ctx, good); err != nil {
		t.Fatal(err)
	}
	waitHealthy(t)
}

func TestRedactPasswordKeepsErrno(t *testing.T) {
	testtier.Integration(t)
	_, err := lab.source.root.Exec("SELECT nonsense FROM 'my-secret' WHERE")
	if err == nil || !strings.Contains(err.Error(), "my-secret") {
		t.Fatal(err)
	}
	clean := redactPassword(fmt.Errorf("ask: %w", err), secret.New("my-secret"))
	if strings.Contains(clean.Error(), "my-secret") || errno(clean) != 1064 {
		t.Errorf("%v, errno %d", clean, errno(clean))
	}
}

func TestParseVersionAcceptsOnlySupportedVersions(t *testing.T) {
	for text, want := range map[string]int{"9.7.4-2": 90704, "8.0.37": 80037, "8.4.0-commercial": 80400, "8.0.42-33": 80042,
		"26.7.0": 260700, "10.0.1": 100001,
		"8.0.36": 0, "8.3.0": 0, "5.7.44-log": 0, "9.7": 0, "nine": 0, "": 0} {
		v, err := parseVersion(text, "MySQL Community Server - GPL")
		if (want == 0) != errors.Is(err, ErrVersion) || want != 0 && v.number != want {
			t.Errorf("%q: %d, %v", text, v.number, err)
		}
	}
	for text, want := range map[string]int{"10.11.18-MariaDB-0+deb12u1-log": 101118, "10.6.0-MariaDB": 100600, "11.8.3-MariaDB": 110803,
		"12.3.1-MariaDB-log": 120301,
		"10.5.29-MariaDB":    0, "5.5.5-10.11.18-MariaDB": 0, "8.0.36": 0} {
		v, err := parseVersion(text, "mariadb.org binary distribution")
		if (want == 0) != errors.Is(err, ErrVersion) || want != 0 && v.number != want || v.flavor != "mariadb" {
			t.Errorf("%q: %s %d, %v", text, v.flavor, v.number, err)
		}
	}
}

// TestSourceConfigChangesNamesEachSetting also checks that no password is shown.
func TestSourceConfigChangesNamesEachSetting(t *testing.T) {
	was := SourceConfig{User: "repl", Password: secret.New("one-secret")}
	if got := was.ChangesSince(was); len(got) != 0 {
		t.Errorf("nothing changed: %s", got)
	}
	for _, field := range reflect.VisibleFields(reflect.TypeFor[SourceConfig]()) {
		now := was
		switch f := reflect.ValueOf(&now).Elem().FieldByIndex(field.Index); f.Interface().(type) {
		case model.SourceTLS, []Login: // the TLS fields are visited next, and logins are not server settings
			continue
		case string:
			f.SetString("another")
		case int:
			f.SetInt(7)
		case bool:
			f.SetBool(true)
		case *string:
			f.Set(reflect.ValueOf(new(string)))
		case []Filter:
			f.Set(reflect.ValueOf([]Filter{{"REPLICATE_DO_DB", "a"}}))
		case secret.Secret:
			f.Set(reflect.ValueOf(secret.New("other-secret")))
		default:
			t.Fatalf("%s: of a type that this test does not know", field.Name)
		}
		got := now.ChangesSince(was)
		name := field.Tag.Get("json")
		if name == "-" {
			name = "password"
		}
		if len(got) != 1 || !strings.HasPrefix(got[0], name+" ") || strings.Contains(got[0], "-secret") {
			t.Errorf("%s: %q", field.Name, got)
		}
	}
}

// TestSourceInFileIsReportedWithWorkingFix checks that a replica with master_info_repository=FILE is not reported as
// having no source, and that the suggested statements work as given. MySQL 8.3 and later have no such file. There the
// test empties the table instead and fills it again, which super_read_only also forbids.
func TestSourceInFileIsReportedWithWorkingFix(t *testing.T) {
	waitHealthy(t)
	n, ctx := lab.replica, t.Context()
	const intoTable = "SET GLOBAL master_info_repository='TABLE'"
	want, err := n.server.SourceConfig(ctx)
	if err != nil {
		t.Fatal(err)
	}
	cure := intoTable
	if known, err := n.server.Variables(ctx, "master_info_repository"); err != nil {
		t.Fatal(err)
	} else if len(known) > 0 {
		n.mustExec(t, "STOP REPLICA")
		n.execUnlogged(t, strings.Replace(intoTable, "TABLE", "FILE", 1))
		n.mustExec(t, "START REPLICA")
	} else {
		n.execUnlogged(t, "CREATE TABLE t.source AS SELECT * FROM mysql.slave_master_info", "DELETE FROM mysql.slave_master_info")
		defer n.execUnlogged(t, "DROP TABLE t.source")
		cure = "REPLACE INTO mysql.slave_master_info SELECT * FROM t.source"
	}
	_, err = n.server.SourceConfig(ctx)
	if !errors.Is(err, ErrSourceInFile) || errors.Is(err, ErrNotReplica) {
		t.Fatalf("its source is in a file: %v", err)
	}
	advice := strings.Replace(strings.Split(err.Error(), "run on that server: ")[1], intoTable, cure, 1)
	n.mustExec(t, append([]string{"SET SESSION sql_log_bin=0"}, append(strings.Split(advice, "; "), "SET SESSION sql_log_bin=1")...)...)
	if got, err := n.server.SourceConfig(ctx); err != nil || len(got.ChangesSince(want)) > 0 || !n.server.Observe(ctx).SuperReadOnly {
		t.Errorf("after %s: %v, %v", advice, got.ChangesSince(want), err)
	}
	waitHealthy(t)
}

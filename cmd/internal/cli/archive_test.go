package cli

import (
	"encoding/json"
	"strings"
	"testing"

	"resilver/watchdog/admin"
	"resilver/watchdog/model"
)

func TestRejoinPointsToArchive(t *testing.T) {
	const path = "/var/lib/mysql.resilver/old/r1.archive"
	archived := healedRecord()
	archived.Archive = &model.Archive{Path: path, Transactions: 250}
	failed := archived
	failed.Outcome = model.Failed

	for name, test := range map[string]struct {
		args    string
		record  model.Record
		want    string
		reminds bool
		code    int
	}{
		"follow":          {args: "rejoin --follow", record: archived, want: "(250) are archived on db2 in " + path + "\n", reminds: true},
		"background":      {args: "rejoin", record: archived, want: "`resilver history r1` to find the archive", reminds: true},
		"no archive":      {args: "rejoin --follow", record: healedRecord()},
		"failed":          {args: "rejoin --follow", record: failed, code: exitFailed},
		"drill":           {args: "drill", record: healedRecord()},
		"follow json":     {args: "rejoin --follow -o json", record: archived, want: path},
		"background json": {args: "rejoin -o json", record: archived},
	} {
		t.Run(name, func(t *testing.T) {
			d := &fakeDaemon{history: []model.Record{test.record}, statuses: []admin.Status{{}}}
			args := append(strings.Fields(test.args), "--socket", serve(t, d))

			stdout, stderr, code := runCLI(t.Context(), args...)

			if code != test.code || !strings.Contains(stdout, test.want) {
				t.Errorf("exit %d, want %d and %q:\n%s%s", code, test.code, test.want, stdout, stderr)
			}
			if strings.Contains(stdout, "replay it") != test.reminds {
				t.Errorf("want reminder %v:\n%s", test.reminds, stdout)
			}
			if requestsJSON(args) && !json.Valid([]byte(stdout)) {
				t.Errorf("invalid JSON:\n%s", stdout)
			}
		})
	}
}

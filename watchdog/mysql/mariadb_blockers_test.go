package mysql

import (
	"testing"
	"time"
)

// A backup is a blocker whichever account runs it, because going offline would abort it. Readers are not blockers, and
// the check leaves no lock behind.
func TestMariaDBBlockers(t *testing.T) {
	p := mariaPair(t)
	p.waitHealthy(t)
	n := p.replica
	for _, c := range []struct {
		statements []string
		want       string
	}{
		{[]string{"BACKUP STAGE START", "DO 1"}, "a backup (BACKUP STAGE), or LOCK TABLES … WRITE"},
		{[]string{"FLUSH TABLES WITH READ LOCK", "DO 1"}, "the global read lock"},
		{[]string{"SELECT SLEEP(60) FROM t.a LIMIT 1"}, ""},
		{[]string{"LOCK TABLES t.a READ", "DO 1"}, ""},
		{[]string{"SELECT COUNT(*), SLEEP(60) FROM mysql.event"}, ""},
	} {
		t.Run(c.statements[0], func(t *testing.T) {
			waitFor(t, "the previous case's session to end", func() bool {
				return n.queryValue(t, "SELECT COUNT(*) FROM information_schema.PROCESSLIST WHERE COMMAND = 'Killed'") == "0"
			})
			n.startStatements(t, n.root, c.statements...)
			began := time.Now()
			list, err := n.server.Blockers(t.Context())
			if err != nil || (len(list) > 0) != (c.want != "") || len(list) > 0 && list[0].Activity != c.want {
				t.Errorf("%v, %v", list, err)
			}
			if took := time.Since(began); c.want == "" && took > time.Second {
				t.Errorf("looked for %s", took)
			}
			if lock, err := n.server.PromotionLock(t.Context()); err != nil || (lock.Kind != "") != (c.want == "the global read lock") {
				t.Errorf("the lock that blocks a promotion is %+v, %v", lock, err)
			}
			t.Log(list)
		})
	}
}

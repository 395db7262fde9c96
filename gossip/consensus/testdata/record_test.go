package lease

// This file does not compile in this tree. Copy it into gossip/lease of a legacy release. It makes that release
// evaluate random commands, and records the results for TestLegacyLogsReplayUnchanged:
//
//	RECORD=$PWD/COMMIT.json.gz RUNS=12 RULES=5 go test -run TestRecord$ ./gossip/lease
//
// RULES is the release's protocol version: 5 for 9dedbcf, and 2 for the others.

import (
	"compress/gzip"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"os"
	"strconv"
	"testing"
	"time"
)

type object = map[string]any

func TestRecord(t *testing.T) {
	count, _ := strconv.Atoi(os.Getenv("RUNS"))
	var runs [][]object
	for seed := range count {
		runs = append(runs, recordRun(rand.New(rand.NewPCG(uint64(seed), 1))))
	}
	f, err := os.Create(os.Getenv("RECORD"))
	if err != nil {
		t.Fatal(err)
	}
	z, _ := gzip.NewWriterLevel(f, gzip.BestCompression)
	if json.NewEncoder(z).Encode(runs) != nil || z.Close() != nil || f.Close() != nil {
		t.Fatal("not written")
	}
}

// recordRun applies random commands to a new state. It returns each command with its result, and every fiftieth with
// a snapshot.
func recordRun(r *rand.Rand) (entries []object) {
	const length = 200
	s, index, now := newState(), uint64(2), time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	for i := 0; len(entries) < length; i++ {
		index += 1 + r.Uint64N(3)
		now = now.Add(time.Duration(r.IntN(1300)-100) * time.Second)
		snapshot, _ := s.encode()
		c := drawRecorded(r, snapshot, i, now)
		data, _ := json.Marshal(c)
		var read command
		if err := json.Unmarshal(data, &read); err != nil {
			panic(err)
		}
		a := s.apply(index, read)
		if a.Code == codeInvalid { // an operation that this release would not have written
			s, _ = decodeState(snapshot)
			continue
		}
		entry := object{"index": index, "data": c, "answer": a}
		if len(entries)%50 == 49 {
			snapshot, _ = s.encode()
			entry["snapshot"] = json.RawMessage(snapshot)
		}
		entries = append(entries, entry)
	}
	return entries
}

// drawRecorded draws a random command, preferably one that matches the state in snapshot. The command may have fields
// that only later releases send.
func drawRecorded(r *rand.Rand, snapshot []byte, i int, now time.Time) object {
	var s struct {
		Lease *struct {
			Token, Renewed uint64
			Holder, ID     string
		}
		History []struct {
			Token    uint64
			Node, ID string
		}
		Primary, Config struct{ Index uint64 }
		Founded         uint64
	}
	_ = json.Unmarshal(snapshot, &s)
	pick := func(list ...string) string { return list[r.IntN(len(list))] }
	node := func() string { return pick("db1", "db2", "db3") }
	op := pick("acquire", "acquire", "acquire", "acquire", "renew", "enter-critical", "enter-critical", "release", "release", "release", "adopt",
		"expire", "expire", "critical-overdue", "critical-overdue", "pause", "resume", "ack", "set-primary",
		pick("accept", "amend-rules", "remove-node", "configure", pick("lose-node", "accept")))
	c := object{"v": 1, "req": fmt.Sprint("r", max(0, i-r.IntN(20)/19*r.IntN(9))), "op": op, "at": now.UnixMilli(), "node": node()}
	if i == 0 {
		c["op"], c["id"] = "init-cluster", "c1"
		return c
	}
	id := fmt.Sprint("b", i)
	switch g := s.Lease; {
	case op == "expire" && s.Founded != 0:
		c["renewed"] = s.Founded
	case g != nil && r.IntN(6) > 0:
		c["token"], c["renewed"], c["id"], c["node"] = g.Token, g.Renewed, g.ID, g.Holder
	case len(s.History) > 0 && r.IntN(3) == 0 || len(s.History) > 0 && op == "release":
		h := s.History[r.IntN(min(2, len(s.History)))]
		c["token"], c["node"], id = h.Token, h.Node, h.ID
	}
	switch op {
	case "acquire":
		trigger := pick("auto", "auto", "auto", "manual", "drill", "rollback")
		request := object{"id": id, "donor": pick("db4", "db4", node()), "method": "clone", "trigger": trigger, "joins": r.IntN(8) == 0,
			"cause":  object{"class": "divergent", "reason": "row-missing", "gtid": pick("", "", "0-1-7")},
			"budget": object{"node_per_day": 6, "cluster_per_hour": 2, "cooldown": time.Minute}}
		if r.IntN(3) == 0 {
			request["override"] = []string{"budget-node", "budget-cluster", "cooldown", "breaker"}
		}
		c["ttl"], c["request"] = time.Minute, request
	case "release":
		c["record"] = object{"outcome": pick("healed", "healed", "failed", "cancelled", "cancelled", "rolled-back"), "untouched": r.IntN(2) == 0, "bytes": i}
	case "pause":
		c["ttl"], c["pause"] = time.Minute, object{"by": pick("ann", "bob"), "reason": "racks", "node": pick("", "db2", "db2"), "until": now.Add(30 * time.Minute)}
	case "resume":
		c["id"] = pick("", "db2")
	case "accept":
		c["id"], c["reason"] = node(), "ann"
	case "amend-rules":
		c["edition"], _ = strconv.Atoi(pick(os.Getenv("RULES"), os.Getenv("RULES"), "2"))
	case "remove-node", "lose-node":
		c["removed"] = []object{{"node": pick("db4", "db3", ""), "by": "ann", "key": fmt.Sprint("k", i)}}
	case "set-primary":
		n := node()
		c["was"], c["primary"] = s.Primary.Index-min(s.Primary.Index, r.Uint64N(2)), object{"node": n, "server": "id-" + n, "by": pick("", "ann"), "former": []string{"id-" + node()}}
	case "configure":
		c["was"], c["set"], c["reason"] = s.Config.Index, object{pick("policy.mode", "policy.drill"): pick("a", "b")}, "ann"
	}
	return c
}

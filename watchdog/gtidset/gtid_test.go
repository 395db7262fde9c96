package gtidset

import "testing"

func TestSingleGTIDs(t *testing.T) {
	const uuid = "3e11fa47-71ca-11e1-9e33-c80aa9429562"
	for _, text := range []string{"", "0-1", "0-1-2,0-1-3", uuid, uuid + ":0", uuid + ":1-2", uuid + ":1:3", "ANONYMOUS"} {
		if gtid, err := ParseGTID(text); err == nil {
			t.Errorf("%q was read as %s", text, gtid)
		}
	}

	for _, c := range []struct {
		set, gtid         string
		contains, reached bool
	}{
		{uuid + ":1-5:7", uuid + ":7", true, true},
		{uuid + ":1-5:7", uuid + ":6", false, false},
		{uuid + ":1-5", uuid + ":tag:3", false, false},
		{"0-1-5,0-2-9", "0-1-5", true, true},
		{"0-2-9", "0-1-5", false, true},
		{"0-2-9", "0-2-10", false, false},
		{"0-2-9", "1-2-1", false, false},
	} {
		set, _ := Parse(c.set)
		single, _ := Parse(c.gtid)
		gtid, err := ParseGTID(c.gtid)
		if err != nil || gtid.String() != c.gtid || set.Contains(gtid) != c.contains || set.HasReached(gtid) != c.reached || set.Reaches(single) != c.reached {
			t.Errorf("%+v: %v, %v", c, gtid, err)
		}
	}

	var builder Builder
	for _, number := range []string{"1", "2", "4", "3", "tag:1", "9"} {
		gtid, _ := ParseGTID(uuid + ":" + number)
		builder.Add(gtid)
	}
	if got := builder.Set().String(); got != uuid+":1-4:9:tag:1" {
		t.Errorf("the builder has %s", got)
	}
}

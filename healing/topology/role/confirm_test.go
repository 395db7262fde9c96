package role

import (
	"encoding/json"
	"testing"
)

func TestConfirmationOfEveryReleaseIsRead(t *testing.T) {
	const started = "2027-01-02T03:04:05.000Z"
	for file, run := range map[string]string{`"` + started + `"`: "", `{"run":"a","server_start":"` + started + `"}`: "a"} {
		var c Confirmation
		if err := json.Unmarshal([]byte(file), &c); err != nil || string(c.RunID) != run || c.ServerStart.String() != started {
			t.Errorf("%s: %+v, %v", file, c, err)
		}
	}
}

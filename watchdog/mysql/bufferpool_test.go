package mysql

import "testing"

func TestLoadingBufferPool(t *testing.T) {
	for _, c := range []struct {
		status           string
		incomplete, want bool
	}{
		{"", false, false},
		{"Loading buffer pool(s) from /var/lib/mysql/ib_buffer_pool", false, true},
		{"Loading buffer pool(s) from /var", true, true},
		{"Loaded 5121/6441 pages", false, true},
		{"Buffer pool(s) load completed at 270101  7:20:32", false, false},
		{"Buffer pool(s) load aborted on ", true, false},
		{"Cannot open '/var/lib/mysql/ib_buffer_pool' for reading: No such file or directory", false, false},
		{"Error parsing '/var/lib/mysql/ib", true, false},
		{"a text of a later version", false, false},
		{"a text of a later version", true, true},
	} {
		if got := isLoadingBufferPool(c.status, c.incomplete); got != c.want {
			t.Errorf("loadingBufferPool(%q, %t) = %t", c.status, c.incomplete, got)
		}
	}
}

package sandbox

import (
	"strings"
	"testing"
	"testing/fstest"
)

func TestAvailableMemoryRespectsCgroupLimits(t *testing.T) {
	const mb = "000000"
	for name, c := range map[string]struct {
		files       map[string]string
		left, limit int64 // in MB
	}{
		"a kernel without control groups": {},
		"a machine without limits":        {map[string]string{"proc/self/cgroup": "0::/system.slice/resilver.service\n", "sys/fs/cgroup/system.slice/memory.max": "max\n"}, 0, 0},
		"a container": {map[string]string{"proc/self/cgroup": "0::/\n", "sys/fs/cgroup/memory.max": "700" + mb + "\n",
			"sys/fs/cgroup/memory.current": "600" + mb, "sys/fs/cgroup/memory.stat": "anon 400" + mb + "\ninactive_file 150" + mb + "\nactive_file 50" + mb + "\n"}, 300, 700},
		"a unit in a slice that is smaller": {map[string]string{"proc/self/cgroup": "0::/a/b\n",
			"sys/fs/cgroup/a/b/memory.max": "900" + mb, "sys/fs/cgroup/a/b/memory.current": "100" + mb, "sys/fs/cgroup/a/b/memory.stat": "",
			"sys/fs/cgroup/a/memory.max": "500" + mb, "sys/fs/cgroup/a/memory.current": "510" + mb, "sys/fs/cgroup/a/memory.stat": ""}, 0, 500},
		"cgroup v1 with the host's path": {map[string]string{"proc/self/cgroup": "4:memory:/docker/abc\n1:cpu:/docker/abc\n0::/docker/abc\n",
			"sys/fs/cgroup/memory/memory.limit_in_bytes": "700" + mb, "sys/fs/cgroup/memory/memory.usage_in_bytes": "300" + mb,
			"sys/fs/cgroup/memory/memory.stat": "inactive_file 1\ntotal_inactive_file 100" + mb}, 500, 700},
		"cgroup v1 without a limit": {map[string]string{"proc/self/cgroup": "4:memory:/\n", "sys/fs/cgroup/memory/memory.limit_in_bytes": "9223372036854771712"}, 0, 0},
	} {
		root := fstest.MapFS{}
		for path, text := range c.files {
			root[path] = &fstest.MapFile{Data: []byte(text)}
		}
		left, limit, err := cgroupMemoryLeft(root)
		if err != nil || left != c.left*1e6 || limit != c.limit*1e6 {
			t.Errorf("%s: %d of %d, %v", name, left, limit, err)
		}
	}
	root := fstest.MapFS{"proc/self/cgroup": {Data: []byte("0::/\n")}, "sys/fs/cgroup/memory.max": {Data: []byte("7")}}
	if _, _, err := cgroupMemoryLeft(root); err == nil || !strings.Contains(err.Error(), "memory limit") {
		t.Errorf("a usage that is not known: %v", err)
	}
}

package sparse

import (
	"bytes"
	"math/rand/v2"
	"os"
	"slices"
	"testing"
)

func TestContentIsKeptWhateverTheSizeOfWrites(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	var want []byte
	for i := range 41 { // it begins and ends with zeros
		want = append(want, bytes.Repeat([]byte{byte(i % 2)}, random.IntN(4*blockBytes))...)
	}

	for _, size := range []int{100, blockBytes, blockBytes + 1, len(want)} {
		file, err := os.Create(t.TempDir() + "/file")
		if err != nil {
			t.Fatal(err)
		}
		defer file.Close()
		for chunk := range slices.Chunk(want, size) {
			if n, err := Append(file, chunk); n != len(chunk) || err != nil {
				t.Fatal(n, err)
			}
		}
		if got, err := os.ReadFile(file.Name()); err != nil || !bytes.Equal(got, want) {
			t.Errorf("writes of %d bytes: the content differs: %v", size, err)
		}
	}
}

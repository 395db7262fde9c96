package storetest

import (
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"
)

// Provider describes how an S3 service differs from versitygw, which itself refuses parts below 5 MiB.
type Provider struct {
	Name   string // as in docs/object-stores.md
	quirks []quirk
}

// quirk wraps a hook in one difference.
type quirk func(next Hook) Hook

const put, complete = "PutObject", "CompleteMultipartUpload"

// The providers. An imitation may be stricter than the service is today. Amazon has the manual's policy, which lacks
// s3:GetBucketLocation.
var (
	Amazon    = Provider{"Amazon S3", []quirk{conflictsOnce, shortPages, lockNeedsChecksum, datesVersionsByCreation, refuses("GetBucketLocation", http.StatusForbidden, "AccessDenied")}}
	R2        = Provider{"Cloudflare R2", []quirk{equalParts, shortPages, locatedIn("auto"), noNewChecksums}}
	MinIO     = Provider{"MinIO", []quirk{ignoresCondition(complete), uploadsByExactKey}}
	Backblaze = Provider{"Backblaze B2", []quirk{refusesCondition(http.StatusNotImplemented, put, complete), noNewChecksums}}
	Alibaba   = Provider{"Alibaba OSS", []quirk{refusesCondition(http.StatusBadRequest, put), ignoresCondition(complete), shortPages, noNewChecksums}}
	Google    = Provider{"Google Cloud Storage", []quirk{ignoresCondition(put, complete), refuses("DeleteObjects", http.StatusBadRequest, "InvalidArgument"), noNewChecksums}}
	Garage    = Provider{"Garage", []quirk{ignoresCondition(put, complete)}}

	Providers = []Provider{{Name: "versitygw"}, Amazon, R2, MinIO, Backblaze, Alibaba, Google, Garage}
)

// Hook returns a hook that imitates the provider.
func (p Provider) Hook() Hook {
	hook := Hook(func(w http.ResponseWriter, r *Request) { r.Forward(w) })
	for _, wrap := range p.quirks {
		hook = wrap(hook)
	}
	return hook
}

func refusesIf(status int, code string, matches func(*Request) bool) quirk {
	return func(next Hook) Hook {
		return func(w http.ResponseWriter, r *Request) {
			if matches(r) {
				r.Refuse(w, status, code)
			} else {
				next(w, r)
			}
		}
	}
}

func refuses(op string, status int, code string) quirk {
	return refusesIf(status, code, func(r *Request) bool { return r.Op == op })
}

func (r *Request) isConditional() bool { return r.Header.Get("If-None-Match") != "" }

func refusesCondition(status int, ops ...string) quirk {
	return refusesIf(status, "NotImplemented", func(r *Request) bool { return slices.Contains(ops, r.Op) && r.isConditional() })
}

func ignoresCondition(ops ...string) quirk {
	return func(next Hook) Hook {
		return func(w http.ResponseWriter, r *Request) {
			if slices.Contains(ops, r.Op) {
				r.Header.Del("If-None-Match")
			}
			next(w, r)
		}
	}
}

// conflictsOnce answers the first conditional PUT of each key as if another request had interfered.
func conflictsOnce(next Hook) Hook {
	var seen sync.Map
	return refusesIf(http.StatusConflict, "ConditionalRequestConflict", func(r *Request) bool {
		if r.Op != put || !r.isConditional() {
			return false
		}
		_, repeated := seen.LoadOrStore(r.Key, true)
		return !repeated
	})(next)
}

var lockNeedsChecksum = refusesIf(http.StatusBadRequest, "InvalidRequest", func(r *Request) bool {
	return slices.Contains([]string{put, "UploadPart", "DeleteObjects"}, r.Op) && r.Header.Get("Content-Md5") == ""
})

// noNewChecksums refuses the checksums and the chunked encoding that Amazon's SDKs send by default.
var noNewChecksums = refusesIf(http.StatusBadRequest, "InvalidArgument", func(r *Request) bool {
	return strings.HasPrefix(r.Header.Get("X-Amz-Content-Sha256"), "STREAMING-") ||
		r.Method != http.MethodGet && r.Method != http.MethodHead && slices.ContainsFunc(slices.Collect(maps.Keys(r.Header)), func(name string) bool {
			return strings.HasPrefix(name, "X-Amz-Checksum-") || name == "X-Amz-Sdk-Checksum-Algorithm" || name == "X-Amz-Trailer"
		})
})

// shortPages lists fewer objects than max-keys allows.
func shortPages(next Hook) Hook {
	return func(w http.ResponseWriter, r *Request) {
		if query := r.URL.Query(); r.Op == "ListObjectsV2" && query.Get("max-keys") != "1" {
			query.Set("max-keys", "2")
			r.URL.RawQuery = query.Encode()
		}
		next(w, r)
	}
}

// locatedIn names a region, and refuses requests that are signed for another.
func locatedIn(region string) quirk {
	return func(next Hook) Hook {
		return func(w http.ResponseWriter, r *Request) {
			switch {
			case r.Op == "GetBucketLocation":
				_, _ = io.WriteString(w, "<LocationConstraint>"+region+"</LocationConstraint>")
			case !strings.Contains(r.Header.Get("Authorization"), "/"+region+"/s3/"):
				r.Refuse(w, http.StatusBadRequest, "InvalidRegionName")
			default:
				r.Header.Del("Authorization") // so that Forward signs it for the server's region
				next(w, r)
			}
		}
	}
}

// equalParts refuses to complete an upload unless all parts have one size. The last may be smaller.
func equalParts(next Hook) Hook {
	var mu sync.Mutex
	uploads := map[string]map[int]int64{}
	return refusesIf(http.StatusBadRequest, "InvalidPart", func(r *Request) bool {
		mu.Lock()
		defer mu.Unlock()
		id := r.URL.Query().Get("uploadId")
		if number, err := strconv.Atoi(r.URL.Query().Get("partNumber")); err == nil {
			if uploads[id] == nil {
				uploads[id] = map[int]int64{}
			}
			uploads[id][number] = r.ContentLength
		}
		sizes := uploads[id]
		for number, size := range sizes {
			if r.Op == complete && (size > sizes[1] || size < sizes[1] && number < len(sizes)) {
				return true
			}
		}
		return false
	})(next)
}

// editsAnswer replaces each match of element in the answers to op.
func editsAnswer(op string, element *regexp.Regexp, edit func(r *Request, match string) string) quirk {
	return func(next Hook) Hook {
		return func(w http.ResponseWriter, r *Request) {
			if r.Op != op {
				next(w, r)
				return
			}
			answer := httptest.NewRecorder()
			next(answer, r)
			w.WriteHeader(answer.Code)
			_, _ = io.WriteString(w, element.ReplaceAllStringFunc(answer.Body.String(), func(match string) string { return edit(r, match) }))
		}
	}
}

// child returns the text of an XML element's child.
func child(element, name string) string {
	_, rest, _ := strings.Cut(element, "<"+name+">")
	text, _, _ := strings.Cut(rest, "<")
	return text
}

// uploadsByExactKey lists only the unfinished uploads whose key is the whole prefix.
var uploadsByExactKey = editsAnswer("ListMultipartUploads", regexp.MustCompile(`(?s)<Upload>.*?</Upload>`), func(r *Request, upload string) string {
	if child(upload, "Key") != r.URL.Query().Get("prefix") {
		return ""
	}
	return upload
})

// datesVersionsByCreation corrects versitygw, which dates a version by its replacement, and a delete marker by the
// object that it hides. Its version IDs are ULIDs, which begin with the time of their creation.
var datesVersionsByCreation = editsAnswer("ListObjectVersions", regexp.MustCompile(`(?s)<(Version|DeleteMarker)>.*?</(Version|DeleteMarker)>`),
	func(_ *Request, version string) string {
		var milliseconds int64
		for _, digit := range fmt.Sprintf("%.10s", child(version, "VersionId")) {
			milliseconds = milliseconds*32 + int64(strings.IndexRune("0123456789ABCDEFGHJKMNPQRSTVWXYZ", digit))
		}
		return strings.Replace(version, child(version, "LastModified"), time.UnixMilli(milliseconds).UTC().Format(time.RFC3339Nano), 1)
	})

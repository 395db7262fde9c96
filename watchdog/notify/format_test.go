package notify

import (
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"resilver/config"
	"resilver/config/secret"
)

// post is what a mock service makes of a request.
type post struct {
	status  int
	text    string // empty if nothing is displayed
	literal bool   // the service applies no markup to the text
}

// mockServices apply the documented rules of each service to a request's body.
var mockServices = map[string]func(body []byte, r *http.Request) post{
	config.WebhookSlack:      mockSlack,
	config.WebhookMattermost: mockMattermost,
	config.WebhookTeams:      mockTeams,
	config.WebhookGoogleChat: mockGoogleChat,
	config.WebhookDiscord:    mockDiscord,
}

var rejected = post{status: http.StatusBadRequest}

func markdownPost(status int, text string) post {
	if code := regexp.MustCompile("^`([^`\n]+)`$").FindStringSubmatch(text); code != nil {
		return post{status, code[1], true}
	}
	return post{status, text, false}
}

func mockSlack(body []byte, _ *http.Request) post {
	type textObject struct {
		Type, Text string
		Emoji      *bool
	}
	var m struct {
		Text   string
		Mrkdwn *bool
		Blocks []struct {
			Type string
			Text textObject
		}
	}
	if json.Unmarshal(body, &m) != nil || m.Text == "" && len(m.Blocks) == 0 {
		return rejected
	}
	if len(m.Blocks) == 0 {
		return markdownPost(http.StatusOK, m.Text)
	}

	block := m.Blocks[0]
	if block.Type != "section" || block.Text.Text == "" || utf8.RuneCountInString(block.Text.Text) > 3000 {
		return rejected
	}
	isOff := func(option *bool) bool { return option != nil && !*option }
	return post{http.StatusOK, block.Text.Text, block.Text.Type == "plain_text" && isOff(block.Text.Emoji) && isOff(m.Mrkdwn)}
}

func mockMattermost(body []byte, _ *http.Request) post {
	var m struct{ Text string }
	if json.Unmarshal(body, &m) != nil || m.Text == "" {
		return rejected
	}
	return markdownPost(http.StatusOK, m.Text)
}

// mockTeams accepts any JSON, because the workflow runs after the response.
func mockTeams(body []byte, _ *http.Request) post {
	type element struct {
		Type, Text string
		Inlines    []element
	}
	var m struct {
		Type        string
		Attachments []struct {
			ContentType string
			Content     struct {
				Type, Version string
				Body          []element
			}
		}
	}
	if json.Unmarshal(body, &m) != nil {
		return rejected
	}

	out := post{status: http.StatusAccepted}
	if m.Type != "message" || len(m.Attachments) == 0 || len(body) > 28<<10 || m.Attachments[0].ContentType != "application/vnd.microsoft.card.adaptive" {
		return out
	}
	card := m.Attachments[0].Content
	if card.Type != "AdaptiveCard" || card.Version < "1.2" || len(card.Body) == 0 {
		return out
	}
	shown := card.Body[0]
	if shown.Type == "RichTextBlock" && len(shown.Inlines) > 0 {
		shown = shown.Inlines[0]
	}
	out.text, out.literal = shown.Text, shown.Type == "TextRun"
	return out
}

func mockGoogleChat(body []byte, _ *http.Request) post {
	var m struct{ Text string }
	decoder := json.NewDecoder(bytes.NewReader(body))
	decoder.DisallowUnknownFields()
	if decoder.Decode(&m) != nil || m.Text == "" || len(body) > 32000 {
		return rejected
	}
	return markdownPost(http.StatusOK, m.Text)
}

func mockDiscord(body []byte, r *http.Request) post {
	var m struct {
		Content  string
		Flags    int
		Mentions struct{ Parse []string } `json:"allowed_mentions"`
	}
	const allowedFlags = 1<<2 | 1<<12
	if json.Unmarshal(body, &m) != nil || m.Content == "" || utf8.RuneCountInString(m.Content) > 2000 || m.Flags&^allowedFlags != 0 {
		return rejected
	}

	out := markdownPost(http.StatusNoContent, m.Content)
	if r.URL.Query().Get("wait") == "true" {
		out.status = http.StatusOK
	}
	out.literal = out.literal && m.Mentions.Parse != nil && len(m.Mentions.Parse) == 0
	return out
}

// sendTo sends a message in a format to the mock of a service.
func sendTo(t *testing.T, service, format, text string) (post, error) {
	t.Helper()
	posts := make(chan post, 1)
	server := receiver(t, func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		result := mockServices[service](body, r)
		posts <- result
		w.WriteHeader(result.status)
	})

	m := Message{Text: text, ID: "1", Severity: Warning}.withEnvelope("orders", "db1", time.Now())
	err := NewWebhook(config.Notify{WebhookFile: writeURL(t, server.URL), WebhookFormat: format}, nil).Send(t.Context(), m)
	if len(posts) == 0 {
		t.Fatalf("no request was made: %v", err)
	}
	return <-posts, err
}

func TestUsersTextStaysText(t *testing.T) {
	const prefix = "WARNING (resilver, cluster orders): "
	active := regexp.MustCompile("[@<>&`*~|\\[\\]{}#\\\\\n]|://")

	for _, format := range config.WebhookFormats()[1:] {
		for text, want := range map[string]string{
			`db_1.eu: 5 rows of größe.orders, "0-1-45"`:            `db_1.eu: 5 rows of größe.orders, "0-1-45"`,
			"@everyone <!channel> <users/all> <at>db1</at> <@&12>": "(at)everyone channel users/all at db1 /at (at) 12",
			"x`\n\n# [a](https://e.example) ||b|| {{DATE(1)}} \\":  "x a (https: //e.example) b DATE(1)",
			"www.e.example :fire:":                                 "www.e.example :fire:",
			strings.Repeat("@", 5000):                              "(at)(at)",
			strings.Repeat("語", 5000):                              "語語",
		} {
			got, err := sendTo(t, format, format, text)
			if err != nil || !got.literal || !strings.HasPrefix(got.text, prefix) || !strings.Contains(got.text, want) || active.MatchString(got.text) || strings.ContainsRune(got.text, utf8.RuneError) {
				t.Errorf("%s, %.60q: %+v, %v", format, text, got, err)
			}
		}
	}
}

// serviceURLs are only parsed. No test makes a request to them.
var serviceURLs = map[string][]string{
	config.WebhookSlack:      {"https://hooks.slack.com/services/T0/B0/s3cret", "https://HOOKS.slack.com.:443/services/T0/B0/s3cret"},
	config.WebhookMattermost: {"https://chat.example/team/hooks/s3cret" + strings.Repeat("x", 20)},
	config.WebhookTeams: {
		"https://prod-1.westus.logic.azure.com:443/workflows/1/triggers/manual/paths/invoke?sig=s3cret",
		"https://default1.2a.environment.api.powerplatform.com:443/powerautomate/automations/direct/workflows/1/triggers/manual/paths/invoke?sig=s3cret",
	},
	config.WebhookGoogleChat: {"https://chat.googleapis.com/v1/spaces/A/messages?key=1&token=s3cret"},
	config.WebhookDiscord:    {"https://discord.com/api/webhooks/1/s3cret?thread_id=2", "https://ptb.discordapp.com/api/v10/webhooks/1/s3cret"},
	config.WebhookJSON: {
		"https://alerts.example/hooks/resilver", "https://discord.com/api/webhooks/1/s3cret/slack", "https://hooks.slack.com/triggers/T0/1/s3cret",
		"https://chat.googleapis.com.example/", "https://relay.example/a.logic.azure.com/workflows/1",
	},
}

// TestCheckFormat expects an error exactly if the service would display nothing.
func TestCheckFormat(t *testing.T) {
	for service, addresses := range serviceURLs {
		for _, format := range config.WebhookFormats() {
			displayed := true
			if service != config.WebhookJSON {
				got, _ := sendTo(t, service, format, "hello")
				displayed = got.text != ""
			}

			for _, address := range addresses {
				if got := DetectFormat(secret.New(address)); got != service {
					t.Fatalf("%s is taken for %s", address, got)
				}
				mismatch := NewWebhook(config.Notify{WebhookFile: writeURL(t, address), WebhookFormat: format}, nil).FormatMismatch()
				if displayed != (mismatch == nil) || mismatch != nil && (mismatch.Want != service || strings.Contains(mismatch.Error(), "s3cret")) {
					t.Errorf("%s to %s: displayed: %t, %v", format, address, displayed, mismatch)
				}
			}
		}
	}
}

func TestRejectedPayloadIsNotRetried(t *testing.T) {
	_, err := sendTo(t, config.WebhookGoogleChat, config.WebhookJSON, "hello")
	if refusal, ok := errors.AsType[*StatusError](err); !ok || refusal.Temporary() {
		t.Errorf("got %v", err)
	}
}

func TestOnlyDiscordIsAskedToWait(t *testing.T) {
	queries := make(chan string, 1)
	server := receiver(t, func(_ http.ResponseWriter, r *http.Request) { queries <- r.URL.RawQuery })

	for _, c := range []struct{ format, query, want string }{
		{config.WebhookDiscord, "", "wait=true"},
		{config.WebhookDiscord, "?thread_id=2", "thread_id=2&wait=true"},
		{config.WebhookDiscord, "?wait=false", "wait=false"},
		{config.WebhookTeams, "?sp=%2Fa&api-version=1", "sp=%2Fa&api-version=1"},
	} {
		webhook := NewWebhook(config.Notify{WebhookFile: writeURL(t, server.URL+"/"+c.query), WebhookFormat: c.format}, nil)
		if err := webhook.Send(t.Context(), Message{Text: "hello"}); err != nil {
			t.Fatal(err)
		}
		if got := <-queries; got != c.want {
			t.Errorf("%+v: got %q", c, got)
		}
	}
}

func TestJSONFormatIsTheMessage(t *testing.T) {
	m := Message{Text: "hello", ID: "1"}.withEnvelope("orders", "db1", time.Now())
	want, _ := json.Marshal(m)
	if got, err := encode(m, config.Default().Notify.WebhookFormat); err != nil || !slices.Equal(got, want) {
		t.Errorf("got %s, %v", got, err)
	}
}

// Saves a coin for each message that it answers, in place. `bot.mjs` describes its settings and output.
package main

import (
	"encoding/json"
	"fmt"
	"log"
	"net/http"
	"os"
	"os/signal"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/gorilla/websocket"
)

const (
	intents       = 1 | 1<<9 | 1<<15
	interestEvery = 500 * time.Millisecond
)

var (
	file  = os.Getenv("COINS")
	node  = os.Getenv("APOLO_GATEWAY_URL")
	token = os.Getenv("BOTS_OWN_TOKEN")

	// Held while the bot handles an event, writes to the gateway, or ends.
	busy  sync.Mutex
	coins []string
	// Known from READY on.
	user, commands string
)

type event struct {
	Op int
	T  string
	D  struct {
		ID                        string
		ChannelID                 string `json:"channel_id"`
		HeartbeatInterval         int    `json:"heartbeat_interval"`
		Author, User, Application struct{ ID string }
	}
}

func main() {
	text, err := os.ReadFile(file)
	must(err)
	if err := json.Unmarshal(text, &coins); err != nil {
		fmt.Println("torn", file, err)
	}
	go func() { must(http.ListenAndServe(":"+os.Getenv("WEB_PORT"), nil)) }()
	go payInterest()
	go endAtSignal()
	fmt.Println("loaded", os.Getpid())
	for {
		log.Println(serveGateway())
		time.Sleep(time.Second)
	}
}

func payInterest() {
	paid := time.Now().Truncate(interestEvery)
	for now := range time.Tick(interestEvery / 10) {
		if period := now.Truncate(interestEvery); period.After(paid) {
			paid = period
			fmt.Println("interest", period.UnixMilli())
		}
	}
}

func endAtSignal() {
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, syscall.SIGTERM)
	<-signals
	busy.Lock()
	if commands != "" {
		request("PUT", commands, `[]`)
	}
	os.Exit(0)
}

// Runs one session, and returns why it has ended.
func serveGateway() error {
	gateway, _, err := websocket.DefaultDialer.Dial("ws"+strings.TrimPrefix(node, "http")+"/?v=10&encoding=json", nil)
	if err != nil {
		return err
	}
	defer gateway.Close()
	send := func(op int, data any) error {
		busy.Lock()
		defer busy.Unlock()
		return gateway.WriteJSON(map[string]any{"op": op, "d": data})
	}
	for {
		_, text, err := gateway.ReadMessage()
		if err != nil {
			return err
		}
		var next event
		// The data of other events has other shapes.
		_ = json.Unmarshal(text, &next)
		switch next.Op {
		case 0:
			handle(next)
		case 7, 9:
			return fmt.Errorf("op %d", next.Op)
		case 10:
			send(2, map[string]any{"token": token, "intents": intents, "properties": map[string]string{"browser": "coins"}})
			go func() {
				for send(1, nil) == nil {
					time.Sleep(time.Duration(next.D.HeartbeatInterval) * time.Millisecond)
				}
			}()
		}
	}
}

func handle(next event) {
	busy.Lock()
	defer busy.Unlock()
	if next.T == "READY" {
		user = next.D.User.ID
		commands = "/applications/" + next.D.Application.ID + "/commands"
		request("PUT", commands, `[{"name": "coins", "description": "Counts your coins"}]`)
		fmt.Println("ready", os.Getpid())
	}
	if next.T != "MESSAGE_CREATE" || next.D.Author.ID == user {
		return
	}
	fmt.Println("booked", next.D.ID)
	coins = append(coins, next.D.ID)
	text, err := json.Marshal(coins)
	must(err)
	must(os.WriteFile(file, text, 0o666))
	fmt.Println("saved", next.D.ID)
	if request("POST", "/channels/"+next.D.ChannelID+"/messages", `{"content": "you have a coin"}`) {
		fmt.Println("answered", next.D.ID)
	}
}

// Returns whether it has succeeded.
func request(method, path, body string) bool {
	question, err := http.NewRequest(method, node+"/api/v10"+path, strings.NewReader(body))
	must(err)
	question.Header = http.Header{"Authorization": {"Bot " + token}, "Content-Type": {"application/json"}}
	answer, err := http.DefaultClient.Do(question)
	if err != nil {
		log.Println(err)
		return false
	}
	answer.Body.Close()
	return answer.StatusCode == http.StatusOK
}

func must(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

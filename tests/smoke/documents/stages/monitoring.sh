. "$STAGES/cluster.sh"
stands_for localhost:9404 "$ADDRESS5"
stands_for https://hooks.slack.example "http://$ADDRESS2"
stands_for http://alerts.example:9093 "http://$ADDRESS3"
stands_for https://ops.example "http://$ADDRESS4"
stands_for https://monitor.example "http://$ADDRESS6"
echo "http://$ADDRESS2/chat" >slack.url
echo "http://$ADDRESS6/alive" >monitor.url

# This program stands in for all receivers. It accepts and logs every request.
python3 - "$ADDRESS2" "$ADDRESS3" "$ADDRESS4" "$ADDRESS6" 2>requests <<'END' &
import sys
from http.server import BaseHTTPRequestHandler, HTTPServer
from threading import Thread

class Receiver(BaseHTTPRequestHandler):
    def do_POST(self):
        self.rfile.read(int(self.headers.get("Content-Length", 0)))
        self.send_response(200)
        self.end_headers()

    do_GET = do_POST

for address in sys.argv[1:]:
    host, port = address.split(":")
    Thread(target=HTTPServer((host, int(port)), Receiver).serve_forever).start()
END

curl() { run_translated "$(type -P curl)" --noproxy '*' "$@"; }

holdfast init --key-file cluster.key
export HOLDFAST_KEY_FILE=$HOME/cluster.key
start_single --metrics-addr "$ADDRESS5" --external-io-allow-dir ~/backups
holdfast protect postgres://admin@db1.example/shop INTO /backups/shop --prove never
wait_until curl -s "http://$ADDRESS6"
wait_for_health

pause_the_schedule() {
  holdfast schedule pause shop
  stands_for 3f9a1c22b07e "$(holdfast health --ids | grep -owE -m1 '[0-9a-f]{12}')"
}

resume_the_schedule() { holdfast schedule resume shop; }
check_request() { wait_until grep "$1" requests; }

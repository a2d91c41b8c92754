<?php
// Runs the function of index.php that the first argument names. `launch_exec/action_loop.rs` describes the protocol.

namespace Whisp\Launcher;

const JSON_FLAGS = JSON_UNESCAPED_UNICODE | JSON_UNESCAPED_SLASHES | JSON_THROW_ON_ERROR;
const MAX_NESTED = 8;
const MAX_MESSAGE = 300;

/** The second parameter of DigitalOcean Functions. */
final class Context
{
    public string $activationId;
    public string $apiHost;
    public string $apiKey;
    public int $deadline;
    public string $functionName;
    public string $functionVersion;
    public string $namespace;
    public string $requestId;

    public function __construct(array $request)
    {
        $this->activationId = $request['activation_id'];
        $this->apiHost = (string) getenv('__OW_API_HOST');
        $this->apiKey = $request['api_key'] ?? '';
        $this->deadline = (int) $request['deadline'];
        $this->functionName = $request['action_name'];
        $this->functionVersion = $request['action_version'];
        $this->namespace = $request['namespace'];
        $this->requestId = $request['transaction_id'];
    }

    public function getRemainingTimeInMillis(): int
    {
        return max(0, $this->deadline - (int) (microtime(true) * 1000));
    }
}

function respond(string $line): void
{
    static $responses;
    $responses ??= fopen('php://fd/3', 'wb');
    fwrite($responses, "$line\n");
}

function fail(string $message, array $details = []): void
{
    respond('!' . json_encode(['error' => $message] + $details, JSON_FLAGS | JSON_INVALID_UTF8_SUBSTITUTE));
}

function report(\Throwable $error): void
{
    fwrite(STDERR, "$error\n");
    fail('An error has occurred: ' . get_class($error) . ': ' . $error->getMessage(), ['cause' => causeOf($error)]);
}

function causeOf(?\Throwable $error): string
{
    for ($chain = []; $error !== null && count($chain) <= MAX_NESTED; $error = $error->getPrevious()) {
        $file = str_replace(getcwd() . '/', '', $error->getFile());
        $place = $error->getFile() === __FILE__ ? '' : " ($file, line {$error->getLine()})";
        $chain[] = get_class($error) . ': ' . shorten($error->getMessage()) . $place;
    }
    return implode('; caused by ', $chain);
}

function shorten(string $message): string
{
    $valid = json_decode(json_encode($message, JSON_INVALID_UTF8_SUBSTITUTE));
    return preg_match('/^.{' . MAX_MESSAGE . '}(?=.)/su', $valid, $start) ? "$start[0]…" : $valid;
}

function encode($result): string
{
    if (is_object($result) && method_exists($result, 'getArrayCopy')) {
        $result = $result->getArrayCopy();
    }
    // As in OpenWhisk's image, even a list becomes an object.
    return json_encode(is_array($result) || $result === null ? (object) $result : $result, JSON_FLAGS);
}

function activate(callable $main, bool $needsContext, string $line): string
{
    $request = json_decode($line, true, 512, JSON_THROW_ON_ERROR);
    foreach ($request as $key => $value) {
        if ($key !== 'value' && is_scalar($value)) {
            $name = '__OW_' . strtoupper($key);
            $_ENV[$name] = $_SERVER[$name] = (string) $value;
            putenv("$name=$value");
        }
    }
    $context = $needsContext ? [new Context($request)] : [];
    return encode($main($request['value'] ?? [], ...$context));
}

/** PHP runs no signal handler while it reads, and no shutdown function after a signal that has no handler. */
function nextRequest()
{
    if (!function_exists('pcntl_signal')) {
        return fgets(STDIN);
    }
    $isUnhandled = pcntl_signal_get_handler(SIGTERM) === SIG_DFL;
    if ($isUnhandled) {
        pcntl_signal(SIGTERM, static function (): void {
            exit(128 + SIGTERM);
        });
    }
    do {
        [$input, $none] = [[STDIN], null];
        // A signal causes a warning, which the action's error handler must not get.
        set_error_handler(static function (): void {
        });
        $isInterrupted = stream_select($input, $none, $none, null) === false;
        restore_error_handler();
        pcntl_signal_dispatch();
    } while ($isInterrupted);
    // A process that the action forks must not inherit the handler.
    if ($isUnhandled) {
        pcntl_signal(SIGTERM, SIG_DFL);
    }
    return fgets(STDIN);
}

function serve(string $main): void
{
    if (!is_callable($main)) {
        fail("The action has no function '$main'. Define it, or name another with --main.");
        return;
    }
    $needsContext = (new \ReflectionFunction(\Closure::fromCallable($main)))->getNumberOfRequiredParameters() === 2;
    respond('{"ok":true}');
    while (($line = nextRequest()) !== false) {
        try {
            respond(activate($main, $needsContext, $line));
        } catch (\Throwable $error) {
            report($error);
        }
    }
}

// Outside a function, so that the action's top-level variables are global.
try {
    if (is_file('./vendor/autoload.php')) {
        require './vendor/autoload.php';
    }
    require_once './index.php';
} catch (\Throwable $error) {
    report($error);
    exit(1);
}
serve($_SERVER['argv'][1]);

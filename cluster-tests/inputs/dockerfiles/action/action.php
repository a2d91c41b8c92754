<?php
$request = json_decode(file_get_contents('php://input'), true);
$body = json_encode($_SERVER['REQUEST_URI'] === '/run' ? ['greeting' => "Hello {$request['value']['name']}"] : ['ok' => true]);
header('Content-Type: application/json');
header('Content-Length: ' . strlen($body));
echo $body;

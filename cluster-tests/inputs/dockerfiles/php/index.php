<?php
preg_match('/CapEff:\s*(\w+)/', file_get_contents('/proc/self/status'), $capabilities);
echo json_encode([
    'server' => PHP_SAPI,
    'written' => file_put_contents('/data/visit', 'x'),
    'root' => posix_geteuid() === 0,
    'capabilities' => hexdec($capabilities[1]),
]);

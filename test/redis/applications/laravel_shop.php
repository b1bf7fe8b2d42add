<?php
// Exercises Laravel's cache and sessions, configured by the environment variables from the how-to guide.
require 'Illuminate/autoload.php';

$app = new Illuminate\Foundation\Application(sys_get_temp_dir());
$app->instance('config', new Illuminate\Config\Repository([
    'database' => ['redis' => ['client' => 'phpredis', 'default' => ['url' => getenv('REDIS_URL')]]],
    'cache' => ['default' => getenv('CACHE_DRIVER'), 'stores' => ['redis' => ['driver' => 'redis']]],
    'session' => ['driver' => getenv('SESSION_DRIVER'), 'lifetime' => 30, 'cookie' => 'shop'],
]));
$app->register(Illuminate\Redis\RedisServiceProvider::class);
$app->register(Illuminate\Cache\CacheServiceProvider::class);
$cache = $app['cache']->store();

if ($argv[1] === 'clear') {
    exit($cache->flush() ? 0 : 1);
}

/** Loads and saves the session around `$page`, as Laravel's middleware does for each request. */
function inSession($app, callable $page)
{
    $session = (new Illuminate\Session\SessionManager($app))->driver();
    $session->setId(str_repeat('a', 40));
    $session->start();
    $result = $page($session);
    $session->save();
    return $result;
}

$cache->putMany(['tea' => 'green', 'jam' => 'red'], 60);
$cache->forget('jam');
$cache->increment('views');
$user = fn ($session) => $session->get('user', 'nobody');
inSession($app, fn ($session) => $session->put('user', 'ada'));
$before = inSession($app, $user);
inSession($app, fn ($session) => $session->invalidate());
$after = inSession($app, $user);
$added = json_encode([$cache->add('honey', 'gold', 60), $cache->add('honey', 'dark', 60)]);
[$lock, $rival] = [$cache->lock('report', 60), $cache->lock('report', 60)];
$locked = json_encode([$lock->get(), $rival->get(), $lock->release(), $rival->get()]);
echo implode(' ', [$cache->get('tea'), $cache->get('jam', 'gone'), $cache->increment('views'), $before, $after, $added, $locked]);

<?php
// WordPress with its settings from the environment. As a web server's script it serves a page; as a command it installs or writes.
// Its output ends with the errors that the database has returned.
define('ABSPATH', getenv('SUITES_HOME') . '/debian/usr/share/wordpress/');
define('DB_NAME', getenv('VT_DATABASE'));
define('DB_USER', getenv('VT_USER'));
define('DB_PASSWORD', getenv('VT_PASSWORD'));
define('DB_HOST', getenv('VT_HOST') . ':' . getenv('VT_PORT'));
define('DB_CHARSET', 'utf8mb4');
define('DB_COLLATE', '');
define('WP_HOME', 'http://blog.test');
define('WP_SITEURL', WP_HOME);
define('WP_DEFAULT_THEME', 'twentytwentyone');
define('WP_USE_THEMES', true);
define('DISABLE_WP_CRON', true);
$table_prefix = 'wp_';
$command = PHP_SAPI === 'cli' ? $argv[1] : 'page';
$_SERVER['HTTP_HOST'] = 'blog.test';
if ($command === 'install') {
    define('WP_INSTALLING', true);
}
$offline = ['function' => fn() => new WP_Error('offline', 'no requests'), 'accepted_args' => 0];
$wp_filter = ['pre_http_request' => [10 => [$offline]]];

function wp_mail(): bool
{
    return true;
}

function print_errors(): void
{
    foreach ($GLOBALS['EZSQL_ERROR'] ?? [] as $error) {
        // The installer looks for its tables before it creates them.
        if (!defined('WP_INSTALLING') || !str_ends_with($error['error_str'], "doesn't exist")) {
            echo "error: {$error['error_str']}: {$error['query']}\n";
        }
    }
}

require ABSPATH . 'wp-settings.php';
register_shutdown_function('print_errors');
if ($command === 'page') {
    wp();
    require ABSPATH . WPINC . '/template-loader.php';
} elseif ($command === 'install') {
    require ABSPATH . 'wp-admin/includes/upgrade.php';
    wp_install('Notes on glass', 'editor', 'editor@blog.test', true, '', wp_generate_password());
    echo is_blog_installed() ? "installed\n" : "not installed\n";
} else {
    wp_set_current_user(1);
    $id = wp_insert_post([
        'post_title' => 'A late post', 'post_content' => 'Written through WordPress', 'post_status' => 'publish',
        'post_date' => '2024-01-01 10:00:00', 'post_category' => [11], 'tags_input' => ['tag-3'], 'meta_input' => ['colour' => 'red'],
    ]);
    wp_update_post(['ID' => $id, 'post_content' => 'Changed through WordPress']);
    $comment = wp_insert_comment(['comment_post_ID' => $id, 'comment_content' => 'Well put', 'comment_date' => '2024-01-02 10:00:00']);
    wp_trash_post(25000);
    wp_delete_post(24990, true);
    $red = new WP_Query(['meta_key' => 'colour', 'meta_value' => 'red', 'posts_per_page' => 3]);
    echo json_encode([$id, $comment, $red->found_posts, wp_list_pluck($red->posts, 'post_name'), wp_count_posts(), get_term(11)->count]);
}

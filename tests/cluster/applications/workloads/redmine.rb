# rails runner redmine.rb TURN - sends requests to Redmine, and prints a line for each step. Turn 0 loads the
# default data, and turn 3 follows the upgrade.

TURN = Integer(ARGV[0])
PASSWORD = 'oak-and-ash'.freeze
PROJECTS = 3
BACKLOG = 400
WORDS = %w[printer kettle ladder window bicycle].freeze

# The package has only today's code. Columns that the old schema lacks become attributes that are not stored.
LATER_COLUMNS = {
  Role => { all_roles_managed: true, time_entries_visibility: 'all' },
  Principal => { twofa_scheme: nil, twofa_required: false, twofa_totp_key: nil, twofa_totp_last_used_at: nil },
  Project => { default_version_id: nil, default_assigned_to_id: nil, default_issue_query_id: nil },
  Tracker => { description: nil },
  TimeEntry => { author_id: nil }
}.freeze

def fit_old_schema
  LATER_COLUMNS.each do |model, columns|
    columns.each { |name, default| [model, *model.descendants].each { |it| it.attribute(name, default: default) } }
  end
  Role.attribute :settings, :text
  Role.store :settings
  Comment.define_method(:content) { self[:comments] }
  Comment.define_method(:content=) { |text| self[:comments] = text }
  Attachment.define_method(:digest=) { |digest| self[:digest] = digest[0, 32] }
  Version.skip_callback :destroy, :before, :nullify_projects_default_version
  Rails.application.config.redmine_verify_sessions = false
end

def step(title)
  Steady.travel 1.minute
  puts "#{title}: #{yield.to_json}"
rescue StandardError => e
  puts "FAILED #{title}: #{e.class} #{e.message.tr("\n", ' ')[0, 600]} at #{e.backtrace.grep(%r{/app/|/workloads/}).first(2).map { |it| File.basename(it) }}"
end

def duplicate(title)
  step(title) do
    yield
    raise 'the duplicate was stored'
  rescue ActiveRecord::RecordNotUnique => e
    e.cause.error_number
  end
end

def request(user, verb, path, params = {}, status: 200..399)
  browser = ActionDispatch::Integration::Session.new(Rails.application)
  browser.process(verb, path, params: params, headers: { 'X-Redmine-API-Key' => user.api_key })
  raise "#{verb} #{path}: #{browser.response.status} #{browser.response.body[0, 300]}" unless status === browser.response.status

  browser.response.body.presence&.then { |it| JSON.parse(it) }
end

# The text of a page's main part.
def page(user, path)
  ApplicationController.define_method(:find_current_user) { user }
  browser = ActionDispatch::Integration::Session.new(Rails.application)
  raise "#{path}: #{browser.response.status}" unless browser.get(path) == 200

  Nokogiri::HTML(browser.response.body).at_css('#content').tap { |it| it.css('script').remove }.text.squish
ensure
  ApplicationController.define_method(:find_current_user, FIND_USER)
end

def set_up
  Redmine::DefaultData::Loader.load('en')
  Setting.rest_api_enabled = '1'
  Setting.gravatar_enabled = '0'
  Setting.notified_events = []
  Setting.cross_project_issue_relations = '1'
  admin.update_column(:must_change_passwd, false)
  IssueCustomField.create!(name: 'Room', field_format: 'string', is_for_all: true, is_filter: true, searchable: true, trackers: Tracker.sorted)
end

# Among empty tables, a few issues would weigh too little for the advisor to spread them.
def add_backlog
  project = Project.create!(name: 'archive', identifier: 'archive', is_public: false)
  shared = { project_id: project.id, author_id: admin.id, priority_id: IssuePriority.default.id, status_id: IssueStatus.find_by!(name: 'Closed').id, lft: 1, rgt: 2 }
  Issue.insert_all!((1..BACKLOG).map do |id|
    time = Time.now - id.days
    { id: id, root_id: id, tracker_id: 1 + id % 3, subject: "Old #{id}", description: "Long ago, #{id}. " * 400, created_on: time, updated_on: time, **shared }
  end)
end

def admin
  User.find_by!(login: 'admin')
end

def add_user(login)
  fields = { login: login, firstname: login.capitalize, lastname: 'Tester', mail: "#{login}@example.org", password: PASSWORD }
  step("#{login} is created") { request(admin, :post, '/users.json', { user: fields }) }
  User.find_by!(login: login)
end

def add_project(name, parent, users)
  fields = { name: name, identifier: name, parent_id: parent&.id, is_public: false }
  step("#{name} is created") { request(admin, :post, '/projects.json', { project: fields }) }
  users.zip(Role.givable).each do |user, role|
    step("#{user.login} joins #{name}") do
      request(admin, :post, "/projects/#{name}/memberships.json", { membership: { user_id: user.id, role_ids: [role.id] } })
    end
  end
  step("#{name} gets a version") { request(users[0], :post, "/projects/#{name}/versions.json", { version: { name: 'First' } }) }
  Project.find(name)
end

def add_issues(project, manager, developer)
  ids = []
  WORDS.each_with_index do |word, i|
    fields = {
      project_id: project.id, subject: "Mend the #{word}", description: "The #{word} of #{project.name} is broken. " * 40,
      tracker_id: 1 + i % 3, assigned_to_id: developer.id, parent_issue_id: (ids[0] if i.between?(1, 2)), estimated_hours: i + 1,
      custom_field_values: { IssueCustomField.first.id => "Room #{i % 2}" }, watcher_user_ids: [manager.id]
    }
    step("#{project.name} gets issue #{i}") { request(manager, :post, '/issues.json', { issue: fields }).tap { |it| ids << it['issue']['id'] } }
  end
  ids
end

def work_on(ids, manager, developer)
  ids.each_with_index do |id, i|
    change = { notes: "Looked at it in turn #{TURN}. " * 30, status_id: 2, done_ratio: 10 * (i + TURN), description: "Half mended #{TURN}. " * 60 }
    step("issue #{id} is changed") { request(manager, :put, "/issues/#{id}.json", { issue: change }) }
    step("issue #{id} is read") { request(developer, :get, "/issues/#{id}.json", { include: 'journals,children,relations,watchers' }) }
  end
  entry = { issue_id: ids[1], hours: 1.5, activity_id: TimeEntryActivity.first.id }
  step("time is spent on #{ids[1]}") { request(developer, :post, '/time_entries.json', { time_entry: entry }) }
end

def discuss(project, user)
  2.times do |i|
    step("#{project.name} has wiki version #{i}") do
      request(user, :put, "/projects/#{project.name}/wiki/Guide.json", { wiki_page: { text: "How to mend a kettle, part #{i}" } })
    end
  end
  step("#{project.name} has news") do
    news = News.create!(project: project, author: user, title: "News of #{project.name}", description: 'A new ladder')
    news.comments.create!(author: user, comments: 'Good').id
  end
  step("#{project.name} has a forum") do
    board = Board.create!(project: project, name: 'Help', description: 'Questions')
    topic = Message.create!(board: board, author: user, subject: 'Which kettle?', content: 'Asking')
    Message.create!(board: board, author: user, parent: topic, subject: 'This one', content: 'Answering')
    board.reload.slice(:topics_count, :messages_count, :last_message_id)
  end
end

# An upload belongs to nothing until an issue takes it.
def attach(id, user)
  step("issue #{id} gets a file") do
    upload = Attachment.create!(file: StringIO.new("notes on #{id}"), filename: 'notes.txt', author: user)
    request(user, :put, "/issues/#{id}.json", { issue: { uploads: [{ token: upload.token }] } })
    Issue.find(id).attachments.map(&:id)
  end
end

def look_around(user, project)
  name = project.name
  [
    '/issues.json?sort=updated_on:desc&limit=5&offset=2', "/issues.json?cf_#{IssueCustomField.first.id}=Room+1&sort=assigned_to,id&limit=5",
    '/issues.json?sort=spent_hours:desc,id&limit=3&status_id=*', '/time_entries.json', '/projects.json', '/search.json?q=kettle',
    "/projects/#{name}/memberships.json", "/projects/#{name}/wiki/Guide/1.json"
  ].each { |path| step("#{user.login} gets #{path}") { request(user, :get, path) } }
  [
    "/projects/#{name}", "/projects/#{name}/issues?set_filter=1&group_by=tracker&t[]=estimated_hours&t[]=spent_hours", '/activity', '/my/page',
    "/projects/#{name}/issues/report", "/projects/#{name}/roadmap", '/time_entries/report?criteria[]=project&criteria[]=user&columns=month',
    "/issues/#{project.issues.minimum(:id)}"
  ].each { |path| step("#{user.login} opens #{path}") { page(user, path) } }
end

def refuse_duplicates(user, project, ids)
  step('a login is taken') { request(admin, :post, '/users.json', { user: { login: user.login.upcase } }, status: 422) }
  step('two issues are related') { request(admin, :post, "/issues/#{ids[3]}/relations.json", { relation: { issue_to_id: ids[4], relation_type: 'blocks' } }) }
  # Without validation, as when two requests race.
  duplicate('they are related again') { IssueRelation.new(issue_from_id: ids[3], issue_to_id: ids[4], relation_type: 'blocks').save!(validate: false) }
  duplicate('a member joins again') { Member.new(project: project, user_id: user.id).save!(validate: false) }
  duplicate('a tracker is added again') { project.trackers << project.trackers.first }
  duplicate('a token is taken') { admin.api_token.update_column(:value, user.api_key) }
end

def use_new_tables(project)
  manager, *others = Role.givable.to_a
  step('a role manages others') { manager.update!(all_roles_managed: false, managed_roles: others) && manager.reload.managed_role_ids.sort }
  duplicate('it manages one twice') { manager.managed_roles << others[0] }
  step('a field has choices') do
    field = IssueCustomField.create!(name: 'Size', field_format: 'enumeration', is_for_all: true, trackers: Tracker.sorted)
    %w[Small Large].map { |it| field.enumerations.create!(name: it).id }
  end
  step('issues are imported') do
    import = IssueImport.new(user: admin, filename: 'a' * 32)
    FileUtils.mkdir_p(File.dirname(import.filepath))
    File.write(import.filepath, "id;subject;parent\na;Imported kettle;\nb;Imported lid;a\n")
    mapping = { 'project_id' => project.id, 'tracker' => 'value:1', 'unique_id' => '0', 'subject' => '1', 'parent_issue_id' => '2' }
    import.update!(settings: { 'separator' => ';', 'wrapper' => '"', 'encoding' => 'UTF-8', 'mapping' => mapping })
    import.run
    import.saved_objects.map { |it| [it.id, it.parent_id] }
  end
end

Steady.start(TURN + 1)
fit_old_schema if TURN < 3
FIND_USER = ApplicationController.instance_method(:find_current_user)
Rails.application.env_config['action_dispatch.show_exceptions'] = false

if TURN.zero?
  set_up
  add_backlog
  exit
end

users = (0..PROJECTS).map { |i| add_user("user#{TURN}#{i}") }
projects = []
issues = (0...PROJECTS).map do |i|
  projects << add_project("project#{TURN}#{i}", (projects[0] if i == 1), users[i, 2])
  add_issues(projects[i], *users[i, 2]).tap { |ids| work_on(ids, *users[i, 2]) }
end
projects.zip(users) { |project, user| discuss(project, user) }
work_on(Project.find("project#{TURN - 1}0").issues.order(:id).ids, admin, admin) if TURN > 1
issues.zip(users) { |ids, user| attach(ids[0], user) }
refuse_duplicates(users[0], projects[0], issues[0])
use_new_tables(projects[0]) if TURN == 3
look_around(users[1], projects[1])
step('an issue moves') { request(admin, :put, "/issues/#{issues[2][0]}.json", { issue: { project_id: projects[0].id } }) }
step('an issue is deleted with its children') { request(admin, :delete, "/issues/#{issues[1][0]}.json") }
step('a project is deleted') { request(admin, :delete, "/projects/#{projects[2].id}.json") }
# Deleting a user touches columns and tables of the new schema.
step('a user is deleted') { request(admin, :delete, "/users/#{User.find_by!(login: 'user11').id}.json") } if TURN == 3
look_around(admin, projects[0])
